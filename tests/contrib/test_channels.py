"""The channel layer, with several members in this process."""

import asyncio
import pickle
from contextlib import suppress
from functools import wraps
from types import SimpleNamespace

import pytest

pytest.importorskip("channels")

from asgiref.sync import async_to_sync
from channels.exceptions import ChannelFull

from trio_gossip import LocalProtocolError, start_member
from trio_gossip.contrib import _router
from trio_gossip.contrib.channels import GossipChannelLayer

pytestmark = pytest.mark.sockets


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


@pytest.mark.long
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


@pytest.mark.long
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
async def test_messages_expire_and_so_do_the_channels_of_ended_consumers(make, clock, monkeypatch):
    monkeypatch.setattr(_router, "CHANNELS_MAX", 2)
    layer = make()
    alive = await joined(layer, "g")
    ended = await asyncio.create_task(joined(layer, "g"))
    await asyncio.sleep(0)  # the task's callbacks run
    with pytest.raises(LocalProtocolError, match="at most 2 channels"):
        await layer.new_channel()
    await layer.send(alive, {"n": 1})
    clock.now += 61
    await layer.group_send("g", {"n": 2})
    assert await layer.receive(alive) == {"n": 2}
    await layer.send(ended, {})
    await layer.new_channel()
    assert layer.counters == {"refused": 1, "expired": 1, "no_channel": 1}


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
        await layer.group_send("g", {"data": bytes(2**21)})
    with pytest.raises(TypeError, match="group_expiry is not supported"):
        make(group_expiry=10)
    with pytest.raises((TypeError, ValueError), match="hosts"):
        await make(hosts=[]).start()


@pytest.mark.long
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
