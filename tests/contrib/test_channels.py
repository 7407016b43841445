"""The channel layer, with several members in this process."""

import asyncio
import gc
import pickle
import random
from contextlib import suppress
from functools import wraps
from types import SimpleNamespace

import pytest

pytest.importorskip("channels")

from asgiref.sync import async_to_sync
from channels.exceptions import ChannelFull

from tests.compatibility.versions import unpack
from tests.contrib.worker import lose_hints
from trio_gossip import LocalProtocolError, start_member
from trio_gossip.contrib import _router
from trio_gossip.contrib.channels import GossipChannelLayer

pytestmark = [pytest.mark.sockets, pytest.mark.long]


def on_asyncio(test):
    def run(**fixtures):
        asyncio.run(asyncio.wait_for(test(**fixtures), 30))

    return wraps(test)(run)


@pytest.fixture
def make():
    layers = []

    def make(**options):
        layers.append(GossipChannelLayer(**{"bind": "127.0.0.1:0", **options}))
        return layers[-1]

    yield make
    for layer in layers:
        asyncio.run(layer.close())


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr(_router, "time", clock)
    return clock


async def joined(layer, group):
    channel = await layer.new_channel()
    await layer.group_add(group, channel)
    return channel


@on_asyncio
async def test_a_group_has_exactly_its_channels_and_each_gets_a_copy(make):
    layer = make()
    one, two, gone = [await joined(layer, "g") for _ in range(3)]
    await layer.group_add("g", one)
    await layer.group_discard("g", gone)
    await layer.group_send("g", {"type": "x", "data": [b"\xff", {1: None}]})
    late = await joined(layer, "g")
    (await layer.receive(one))["data"].clear()
    assert await layer.receive(two) == {"type": "x", "data": [b"\xff", {1: None}]}
    for channel in (one, two, gone, late):
        await layer.send(channel, {"type": "end"})
        assert await layer.receive(channel) == {"type": "end"}


@on_asyncio
async def test_another_process_can_send_to_a_channel_and_change_its_groups(
    make, options, monkeypatch
):
    here, there = make(**options), make(**options)
    channel = await here.new_channel()
    await there.group_add("g", channel)
    await there.group_send("g", {"n": 1})
    assert await here.receive(channel) == {"n": 1}
    await there.group_discard("g", channel)
    await here.group_send("g", {"n": 2})
    await there.send(channel, {"n": 3})
    assert await here.receive(channel) == {"n": 3}
    with pytest.raises(LocalProtocolError, match="another process created it"):
        await there.receive(channel)
    monkeypatch.setattr(_router, "MEMBERSHIPS_MAX", 0)
    with pytest.raises(LocalProtocolError, match="at most 0 group memberships"):
        await there.group_add("g", channel)
    await there.group_add("g", "specific.0123!of-a-process-that-has-ended")
    assert there.counters == {"no_channel": 1}


@on_asyncio
async def test_a_change_that_is_not_confirmed_raises(make, options, monkeypatch):
    monkeypatch.setattr(_router, "CONFIRM_SECONDS", 0)
    with pytest.raises(TimeoutError, match="did not confirm"):
        await make(**options).group_add("g", f"specific.{_router.token_of('seed')}!x")


@on_asyncio
async def test_a_full_channel_rejects_messages_without_blocking_others(make, monkeypatch, caplog):
    layer = make(capacity=1, channel_capacity={"big.*": 3})
    small, big = await joined(layer, "g"), await layer.new_channel("big")
    await layer.group_add("g", big)
    for number in range(3):
        await layer.group_send("g", {"n": number})
    with pytest.raises(ChannelFull):
        await layer.send(small, {})
    assert [(await layer.receive(big))["n"] for _ in range(3)] == [0, 1, 2]
    monkeypatch.setattr(_router, "CHANNEL_BYTES_MAX", 100)
    with pytest.raises(ChannelFull):
        await layer.send(big, {"data": bytes(100)})
    assert layer.counters == {"full": 4}
    assert caplog.text.count("is full") == 1


@on_asyncio
async def test_messages_expire_and_a_channel_lasts_as_long_as_its_name(make, clock):
    layer = make()
    kept = await asyncio.create_task(joined(layer, "g"))
    forgotten = pickle.loads(pickle.dumps(await joined(layer, "g")))
    assert type(forgotten) is str
    await layer.send(kept, {"n": 1})
    await layer.send(forgotten, {"n": 1})
    clock.now += 61
    await layer.group_send("g", {"n": 2})
    assert await layer.receive(kept) == {"n": 2}
    for _ in range(2):
        with pytest.raises(LocalProtocolError, match="it is closed"):
            await layer.receive(forgotten)
        await layer.group_add("g", forgotten)
    assert layer.counters == {"expired": 1, "no_channel": 3}


@on_asyncio
async def test_a_copy_of_a_name_works_while_it_is_read(make, clock):
    layer = make()
    copy = "".join(await joined(layer, "g"))
    for number in range(3):
        clock.now += 59
        await layer.group_send("g", {"n": number})
        assert await layer.receive(copy) == {"n": number}
    waiting = asyncio.create_task(layer.receive(copy))
    await asyncio.sleep(0)
    clock.now += 1000
    await layer.group_send("g", {"n": 3})
    assert await waiting == {"n": 3}


@on_asyncio
async def test_forgotten_channels_make_room_before_those_that_are_kept_or_read(make, monkeypatch):
    monkeypatch.setattr(_router, "CHANNELS_MAX", 3)
    layer = make()
    kept, read = await joined(layer, "g"), await joined(layer, "g")
    waiting = [asyncio.create_task(layer.receive(read))]
    await asyncio.sleep(0)
    for number in range(10):
        await joined(layer, f"reply{number}")
    assert layer._router._groups.keys() == {"g", "reply9"}
    newer = [await layer.new_channel() for _ in range(2)]
    with pytest.raises(LocalProtocolError, match="it is closed"):
        await layer.receive(kept)
    waiting += [asyncio.create_task(layer.receive(each)) for each in newer]
    await asyncio.sleep(0)
    with pytest.raises(LocalProtocolError, match="at most 3 channels"):
        await layer.new_channel()
    assert layer.counters == {"evicted": 11, "refused": 1}
    for each in (read, *newer):
        await layer.send(each, {})
    assert await asyncio.gather(*waiting) == [{}] * 3


def test_a_dropped_layer_stops_its_member_without_a_garbage_collection():
    async def use():
        layer = GossipChannelLayer(bind="127.0.0.1:0")
        await layer.group_send("g", {"channel": await joined(layer, "g")})
        return await layer.start()

    gc.disable()
    try:
        asyncio.run(use())._thread.ended.result(30)
    finally:
        gc.enable()


@pytest.mark.parametrize("is_large", [False, True])
@on_asyncio
async def test_calls_take_effect_in_the_order_in_which_they_were_awaited(
    make, options, is_large, monkeypatch
):
    if is_large:
        lose_hints(monkeypatch.setattr)
    here, there = make(**options), make(**options)
    channel, other = await here.new_channel(), await here.new_channel()
    for number in range(30):
        group = f"g{number % 10}"
        if number % 3 == 0:  # the process already subscribes to the group
            await there.group_add(group, other)
        await there.group_send(group, {"n": "before"})
        await there.group_add(group, channel)
        await there.group_send(group, {"n": number})
        await there.send(channel, {"n": -number})
        await there.group_send(group, {"n": number})
        await there.group_discard(group, channel)
        await there.group_send(group, {"n": "after"})
    await here.group_add("local", channel)
    await there.group_send("local", {"n": "group"})
    await there.send(channel, {"n": "end"})
    expected = [*(each for n in range(30) for each in (n, -n, n)), "group", "end"]
    assert [(await here.receive(channel))["n"] for _ in expected] == expected
    assert here.counters == there.counters == {}


@on_asyncio
async def test_the_limit_on_size_is_the_same_for_every_receiver(make, options):
    here, there = make(**options), make(**options)
    local, remote = await joined(here, "g"), await joined(there, "g")
    largest = {"data": random.randbytes(_router.CHANNEL_BYTES_MAX - 11)}
    for send, target, readers in [
        (here.send, local, [(here, local)]),
        (here.send, remote, [(there, remote)]),
        (here.group_send, "g", [(here, local), (there, remote)]),
    ]:
        with pytest.raises(here.MessageTooLarge):
            await send(target, {"data": largest["data"] + b"!"})
        await send(target, largest)
        for layer, channel in readers:
            is_same = await layer.receive(channel) == largest
            assert is_same
    assert here.ChannelFull is ChannelFull
    assert here.counters == there.counters == {}


@on_asyncio
async def test_a_change_returns_if_the_owner_leaves_without_confirming(make, seed, options):
    layer = make(**options)
    with seed.subscribe(f"channels/process/{_router.token_of('seed')}") as requests:
        change = asyncio.create_task(layer.group_add("g", f"x.{_router.token_of('seed')}!x"))
        await anext(requests)
    await asyncio.to_thread(seed.close)
    await change
    assert layer.counters == {"no_channel": 1}
    assert not layer._router._channels


@on_asyncio
async def test_a_cancelled_receive_loses_no_message_and_close_ends_a_pending_receive(make):
    layer = make()
    channel = await layer.new_channel()
    cancelled = asyncio.create_task(layer.receive(channel))
    await asyncio.sleep(0)
    asyncio.get_running_loop().call_soon(cancelled.cancel)  # after the message, before its wake-up
    await layer.send(channel, {"n": 1})
    with suppress(asyncio.CancelledError):
        await cancelled
    assert await layer.receive(channel) == {"n": 1}
    waiting = asyncio.create_task(layer.receive(channel))
    await asyncio.sleep(0)
    await layer.close()
    for call in (waiting, layer.receive(channel)):
        with pytest.raises(LocalProtocolError, match="has stopped"):
            await call


@on_asyncio
async def test_a_loop_that_only_sends_lets_receivers_run(make):
    layer = make(capacity=10)
    channel = await joined(layer, "g")

    async def read():
        return [(await layer.receive(channel))["n"] for _ in range(100)]

    reader = asyncio.create_task(read())
    for number in range(100):
        await layer.group_send("g", {"n": number})
    assert layer.counters == {}
    assert await reader == list(range(100))


def test_each_call_may_have_its_own_event_loop_and_flush_empties_the_layer(make):
    layer = make()
    channel = async_to_sync(joined)(layer, "g")
    async_to_sync(layer.group_send)("g", {"n": 1})
    async_to_sync(layer.flush)()
    async_to_sync(layer.group_send)("g", {"n": 2})
    async_to_sync(layer.send)(channel, {"n": 3})
    assert async_to_sync(layer.receive)(channel) == {"n": 3}


@on_asyncio
async def test_unsupported_and_wrong_calls_raise(make):
    layer = make()
    for call in (layer.send("jobs", {}), layer.receive("jobs"), layer.group_add("g", "jobs")):
        with pytest.raises(NotImplementedError, match="no work queues"):
            await call
    for group, message in [("a b", {}), ("g", "text"), ("g", {"x": object()})]:
        with pytest.raises(TypeError):
            await layer.group_send(group, message)
    with pytest.raises(LocalProtocolError, match="bytes"):
        await layer.group_send("g", {"data": bytes(2**24)})
    with pytest.raises(TypeError, match="group_expiry is not supported"):
        make(group_expiry=10)
    with pytest.raises((TypeError, ValueError), match="hosts"):
        await make(hosts=[]).start()


@on_asyncio
async def test_malformed_messages_and_gaps_are_counted(make, seed, options, caplog):
    layer = make(**options)
    channel = await joined(layer, "g")
    for payload in (b"", b"\xc1", pickle.dumps({}), _router.pack(["send", 1, 2])):
        seed.publish(f"channels/process/{_router.owner_of(channel)}", payload)
        seed.publish("channels/group/g", payload)
    seed.publish("channels/group/g", _router.pack({"n": 1}))
    assert await layer.receive(channel) == {"n": 1}
    with suppress(ZeroDivisionError), start_member("crashes", **options) as other:
        other.publish("channels/group/g", _router.pack({"n": 2}))
        assert await layer.receive(channel) == {"n": 2}
        raise ZeroDivisionError
    while "'crashes' may be missing" not in caplog.text:
        await asyncio.sleep(0.01)
    seed.publish("channels/group/g", _router.pack({"n": 3}))
    assert await layer.receive(channel) == {"n": 3}
    assert layer.counters["malformed"] == 8
    assert layer.counters["gaps"] >= 1


def test_workers_of_the_previous_release_reach_ours_and_back(options, start_worker, tmp_path):
    old = start_worker("channels", code=unpack(tmp_path), **options)
    workers = [old, start_worker("channels", **options)]
    channels = [worker.run("connect") for worker in workers]
    for sender, channel in zip(workers, reversed(channels), strict=True):
        sender.run("meet", 3)
        sender.run("add", "g", channel)
    for number, sender in enumerate(workers):
        sender.run("group_send", "g", number)
        sender.run("group_send", "g", number, 1_000_000)  # travels in parts
        for worker, channel in zip(workers, channels, strict=True):
            worker.run("wait", channel, number)
            worker.run("wait", channel, (number, 1_000_000, 125_000))
    for worker in workers:
        assert worker.run("counters") == {}


@on_asyncio
async def test_an_add_waits_for_an_owner_that_this_process_has_not_heard_of_yet(make, monkeypatch):
    for name in ("NEWCOMER_SECONDS", "CONFIRM_SECONDS"):
        monkeypatch.setattr(_router, name, 30)
    here, there = make(), make()
    channel, newcomer, sender = await here.new_channel(), await here.start(), await there.start()

    async def add_and_send():
        await there.group_add("g", channel)
        await there.group_send("g", {"n": "group"})
        await there.send(channel, {"n": "end"})

    sending = asyncio.create_task(add_and_send())
    for _ in range(10):
        await asyncio.sleep(0)
    await asyncio.to_thread(newcomer.join, [str(sender.local.address)])
    await sending
    assert await here.receive(channel) == {"n": "group"}
    assert there.counters == {}


@on_asyncio
async def test_only_the_first_add_waits_for_an_owner_that_never_appears(make, monkeypatch):
    layer = make()
    monkeypatch.setattr(_router, "NEWCOMER_SECONDS", 0.001)
    await layer.group_add("g", "specific.ended!1")
    monkeypatch.setattr(_router, "NEWCOMER_SECONDS", 1000)
    await layer.group_add("g", "specific.ended!2")
    await layer.group_discard("g", "specific.other!1")
    assert layer.counters == {"no_channel": 3}


@on_asyncio
async def test_a_loop_over_a_backlog_can_be_cancelled_and_loses_no_message(make, monkeypatch):
    received = []
    monkeypatch.setattr("trio_gossip._util.time_slice.monotonic", lambda: 0.01 * len(received))
    layer = make()
    channel = await layer.new_channel()
    messages = [{"type": "x", "number": number} for number in range(40)]
    for message in messages:
        await layer.send(channel, message)

    async def receive_all():
        while len(received) < len(messages):
            received.append(await layer.receive(channel))

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):  # it strikes when the loop next turns
            await receive_all()
    assert 0 < len(received) < 10
    await receive_all()
    assert received == messages
