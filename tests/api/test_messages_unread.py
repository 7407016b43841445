"""Messages without a subscription: early ones are kept, and later ones are dropped or refused."""

import asyncio
from contextlib import asynccontextmanager

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import (
    Lagged,
    MemberJoined,
    MessageReceived,
    PeerUnreachableError,
    open_member,
    start_member,
)
from trio_gossip._api.cluster import observe_events
from trio_gossip._runtime import unread
from trio_gossip._runtime.messages.sender import MessageSender
from trio_gossip._runtime.rpc.server import STARTUP_SECONDS

HERE = "127.0.0.1:0"


@asynccontextmanager
async def starting_pair(network, **options):
    """Yield a sender, and a member whose program has only just got it."""
    async with (
        network.clusters("a", **options) as (a,),
        open_member("b", join=[a.local.address], **options) as b,
    ):
        await a.wait_member("b")
        yield a, b


async def send(sender, *payloads):
    for payload in payloads:
        await sender.send_reliable("b", payload)


async def assert_refused(sender, payload, reason="the program has no subscription"):
    with pytest.raises(PeerUnreachableError, match=f"^b at .*: {reason}$") as caught:
        await send(sender, payload)
    assert not caught.value.may_have_begun


async def read(events):
    """Return the buffered payloads and gaps."""
    found = []
    with trio.move_on_after(0.1):
        async for event in events:
            if isinstance(event, MessageReceived):
                found.append(event.payload)
            elif isinstance(event, Lagged):
                found.append(event)
    return found


def story(network):
    lines = [line.split(maxsplit=2) for line in network.trace.lines()]
    return [text for _, kind, text in lines if kind == "message" or "MessageReceived" in text]


@pytest.mark.long
@pytest.mark.parametrize("wire", ["native", "memberlist"])
async def test_each_subscription_at_the_start_gets_the_early_messages(gossip_network, wire):
    async with starting_pair(gossip_network, wire=wire) as (a, b):
        await send(a, b"1", b"2")
        await trio.sleep(STARTUP_SECONDS / 2)
        with b.events() as first, b.events() as second:
            await send(a, b"3")
            await trio.sleep(STARTUP_SECONDS)
            assert await read(first) == [b"1", b"2", b"3"]
            assert await read(second) == [b"1", b"2", b"3"]
    assert b.statistics().messages_unread == 0


@pytest.mark.long
async def test_the_story_shows_an_early_message_once_for_all_subscriptions(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1")
        with b.events(), b.events():
            await trio.sleep(2 * STARTUP_SECONDS)
    assert story(gossip_network)[1:] == ["b MessageReceived sender=a stream b'1'"]


@pytest.mark.long
@pytest.mark.parametrize("end", ["closed", "abandoned"])
async def test_no_early_message_follows_the_end_of_a_subscription(gossip_network, end):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1")
        with b.events() as lasting:
            brief = b.events()
            if end == "closed":
                brief.close()
            else:
                del brief
            assert await read(b.events()) == []
            assert await read(lasting) == [b"1"]
    assert b.statistics().messages_unread == 0


@pytest.mark.long
async def test_a_further_subscription_gets_only_early_messages_and_only_in_time(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1")
        with b.events() as first:
            await send(a, b"2")
            assert await read(first) == [b"1", b"2"]
            with b.events() as second:
                assert await read(second) == [b"1"]
                await trio.sleep(STARTUP_SECONDS)
                assert await read(b.events()) == []


@pytest.mark.long
async def test_early_messages_neither_use_nor_raise_a_small_limit(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1", b"2", b"3")
        with b.events(limit=1) as events:
            await send(a, b"4")
            assert await read(events) == [b"1", b"2", b"3", b"4"]
            await send(a, b"5")
            a.send("b", b"6")
            await trio.sleep(1)
            assert await read(events) == [b"5", Lagged(1)]


@pytest.mark.long
async def test_the_library_neither_takes_nor_hides_an_early_message(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        with observe_events(b) as observed:
            await send(a, b"1")
            await b.wait_member("a")
            assert await read(b.events()) == [b"1"]
            assert await read(observed) == [b"1"]


@pytest.mark.long
async def test_a_start_of_any_length_keeps_its_messages_until_the_program_subscribes(
    gossip_network,
):
    async with gossip_network.clusters("a", "b") as (a, b):
        with driver_of(b).features.rpc_server.starting():
            await send(a, b"1")
            await trio.sleep(10 * STARTUP_SECONDS)
        await trio.sleep(10 * STARTUP_SECONDS)
        await assert_refused(a, b"2")
        assert await read(b.events()) == [b"1"]
    assert b.statistics().messages_unread == 1
    assert story(gossip_network) == [
        "b keeps a message from a for its first subscription",
        "b MessageReceived sender=a stream b'1'",
        "b drops a message from a: the program has no subscription",
        "b MessageReceived sender=a stream b'2'",
    ]


@pytest.mark.long
async def test_both_first_subscriptions_of_a_slow_program_get_the_early_messages(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1")
        await trio.sleep(10 * STARTUP_SECONDS)
        with b.events():
            await trio.sleep(unread.HAND_OVER_SECONDS / 2)
            assert await read(b.events()) == [b"1"]


@pytest.mark.long
@pytest.mark.parametrize("route", ["connection", "stream", "memberlist"])
async def test_a_message_is_confirmed_only_while_the_program_subscribes(
    gossip_network, monkeypatch, route
):
    if route == "stream":  # as from a bare engine
        monkeypatch.setattr(MessageSender, "capabilities", 0)
    wire = "memberlist" if route == "memberlist" else "native"
    async with gossip_network.clusters("a", "b", wire=wire) as (a, b):
        for payload in (b"1", bytes(200_000)):
            await assert_refused(a, payload)
            with b.events() as events:
                await send(a, payload)
                assert await read(events) == [payload]
        assert driver_of(b).engine.messaging.held == 0


@pytest.mark.long
async def test_a_program_that_has_closed_its_subscription_refuses_messages_in_its_drain(
    gossip_network,
):
    async def work(_):
        await trio.sleep(5)

    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        b.answers("work")(work)
        with b.events():
            nursery.start_soon(a.ask, "b", "work")
            await trio.sleep(1)
        nursery.start_soon(b.leave)
        await trio.sleep(1)
        await assert_refused(a, b"1")


@pytest.mark.long
async def test_two_programs_can_greet_each_other_before_they_subscribe(gossip_network):
    greetings = {}

    async def program(name):
        other = "b" if name == "a" else "a"
        async with open_member(name, join=["a"]) as member:
            await member.wait_member(other)
            await member.send_reliable(other, name.encode())
            await trio.sleep(1)
            greetings[name] = await read(member.events())

    async with gossip_network.programs(program, "a", "b"):
        await trio.sleep(10)
    assert greetings == {"a": [b"b"], "b": [b"a"]}


@pytest.mark.long
async def test_a_kept_message_can_be_read_after_a_leave(gossip_network, caplog):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1")
        await b.leave()
        await trio.sleep(1)
        assert await read(b.events()) == [b"1"]
    assert caplog.messages == []


@pytest.mark.long
@pytest.mark.parametrize(("limit", "value"), [("EARLY_MESSAGES_MAX", 2), ("EARLY_BYTES_MAX", 6)])
async def test_a_message_that_does_not_fit_is_refused(gossip_network, monkeypatch, limit, value):
    monkeypatch.setattr(unread, limit, value)
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"one", b"two")
        await assert_refused(a, b"3", "the buffer for early messages is full")
        assert b.statistics().messages_unread == 1
        assert await read(b.events()) == [b"one", b"two"]


@pytest.mark.long
async def test_early_messages_of_all_kinds_are_read_in_their_order_of_arrival(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        a.send("b", b"1")
        await trio.sleep(STARTUP_SECONDS / 4)
        await send(a, b"2")
        a.broadcast(b"3")
        await trio.sleep(STARTUP_SECONDS / 2)
        with b.events(limit=1) as first:
            await trio.sleep(STARTUP_SECONDS / 2)  # the start ends between the two subscriptions
            assert await read(b.events()) == [b"1", b"2", b"3"]
            assert await read(first) == [b"1", b"2", b"3"]
    assert b.statistics().messages_unread == 0


@pytest.mark.long
async def test_datagrams_and_broadcasts_are_kept_for_a_long_start_and_no_longer(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with driver_of(b).features.rpc_server.starting():
            a.send("b", b"1")
            a.broadcast(b"2")
            await send(a, b"3")
            await trio.sleep(10 * STARTUP_SECONDS)
        await trio.sleep(STARTUP_SECONDS / 2)
        assert b.statistics().messages_unread == 0
        await trio.sleep(STARTUP_SECONDS)
        assert b.statistics().messages_unread == 2
        assert await read(b.events()) == [b"3"]


@pytest.mark.long
@pytest.mark.parametrize(("limit", "value"), [("EARLY_MESSAGES_MAX", 1), ("EARLY_BYTES_MAX", 3)])
async def test_datagrams_crowd_out_no_reliable_message(gossip_network, monkeypatch, limit, value):
    monkeypatch.setattr(unread, limit, value)
    async with starting_pair(gossip_network) as (a, b):
        a.send("b", b"one")
        a.send("b", b"one")
        await trio.sleep(STARTUP_SECONDS / 4)
        await send(a, b"two")
        assert await read(b.events()) == [b"one", b"two"]
        assert b.statistics().messages_unread == 1


@pytest.mark.long
@pytest.mark.parametrize("end", ["leave", "crash"])
async def test_a_stop_counts_a_kept_datagram_without_a_warning(gossip_network, caplog, end):
    async with starting_pair(gossip_network) as (a, b):
        a.send("b", b"1")
        await trio.sleep(STARTUP_SECONDS / 4)
        if end == "crash":
            await gossip_network.crash("b")
    assert b.statistics().messages_unread == 1
    assert "never called events()" not in caplog.text


@pytest.mark.long
async def test_nothing_is_kept_once_the_program_has_subscribed(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        b.events().close()
        await assert_refused(a, b"1")
        assert await read(b.events()) == []
        assert b.statistics().messages_unread == 1


@pytest.mark.long
async def test_a_member_that_stops_reports_its_kept_messages(gossip_network, caplog):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1")
    assert b.statistics().messages_unread == 1
    (warning,) = caplog.messages
    assert warning.endswith("has never called events(): 1, the first from 'a'")


async def test_a_member_that_ends_without_a_drain_counts_its_kept_messages(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1")
        await gossip_network.crash("b")
        assert b.statistics().messages_unread == 1


@pytest.mark.long
async def test_the_story_calls_only_a_delivered_message_received(gossip_network):
    async with starting_pair(gossip_network) as (a, b):
        await send(a, b"1")
        with b.events(limit=1):
            await send(a, b"2")
            a.send("b", b"3")
            await trio.sleep(1)
    assert b.statistics().messages_unread == 0
    assert story(gossip_network) == [
        "b keeps a message from a for its first subscription",
        "b MessageReceived sender=a stream b'1'",
        "b MessageReceived sender=a stream b'2'",
        "b drops a message from a: a subscription is full",
    ]


async def receive_in_loop(options):
    async with open_member("b", HERE, **options) as member:
        async for event in member.events():
            if isinstance(event, MessageReceived):
                return event.payload
    return None


def receive_in_thread(options):
    with start_member("b", HERE, **options) as member, member.events() as events:
        return next(event.payload for event in events if isinstance(event, MessageReceived))


RECEIVERS = {
    "trio": lambda options: trio.run(receive_in_loop, options),
    "asyncio": lambda options: asyncio.run(receive_in_loop(options)),
    "threads": receive_in_thread,
}


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("kind", RECEIVERS)
@pytest.mark.parametrize("delivery", ["datagram", "broadcast", "reliable"])
async def test_a_greeting_reaches_a_newcomer_that_first_fetches_shared_keys(
    kind, delivery, tmp_path
):
    async def greet(events):
        async for event in events:
            if isinstance(event, MemberJoined):
                if delivery == "datagram":
                    a.send("b", b"hello")
                elif delivery == "broadcast":
                    a.broadcast(b"hello")
                else:
                    await send(a, b"hello")
                return

    async with open_member("a", HERE) as a, trio.open_nursery() as nursery:
        a.shared.set("flag", b"on")
        nursery.start_soon(greet, a.events())
        options = {"join": [a.local.address], "snapshot": tmp_path / "snapshot", "http": HERE}
        with trio.fail_after(60):
            payload = await trio.to_thread.run_sync(
                RECEIVERS[kind], options, abandon_on_cancel=True
            )
    assert payload == b"hello"


@pytest.mark.long
@pytest.mark.sockets
async def test_a_refusal_crosses_between_asyncio_and_threads():
    async def from_asyncio(b):
        async with open_member("a", HERE, join=[b.local.address]) as a:
            await assert_refused(a, b"1")
            with a.events() as events:
                await asyncio.to_thread(b.wait_member, "a")
                await asyncio.to_thread(b.send_reliable, "a", b"2")
                async for event in events:
                    if isinstance(event, MessageReceived):
                        assert event.payload == b"2"
                        break
            await a.ping("b")  # the member has then seen the subscription close
            with pytest.raises(PeerUnreachableError, match="has no subscription"):
                await asyncio.to_thread(b.send_reliable, "a", b"3")

    def in_thread():
        with start_member("b", HERE) as b:
            b.events().close()
            asyncio.run(from_asyncio(b))

    await trio.to_thread.run_sync(in_thread)


@pytest.mark.long
async def test_a_subscription_of_the_library_does_not_confirm_a_message(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with observe_events(b):
            await assert_refused(a, b"1")
        assert b.statistics().messages_unread == 1


@pytest.mark.long
@pytest.mark.parametrize("steps", range(0, 15, 2))
async def test_a_program_can_subscribe_for_the_first_time_while_its_member_fails(
    gossip_network, steps
):
    async def fail():
        raise OSError("the transport has failed")

    async def receive(a):
        async with open_member("b", join=[a.local.address], store="gossip.db") as b:
            await send(a, b"1")
            driver_of(b).nursery.start_soon(fail)
            with trio.CancelScope(shield=True):
                for _ in range(steps):
                    await trio.lowlevel.checkpoint()
                # After the member's end, the message counts as unread instead.
                counts.append(len(await read(b.events())) + b.statistics().messages_unread)

    counts = []
    async with gossip_network.clusters("a") as (a,):
        with pytest.raises(OSError, match="the transport has failed"):
            await receive(a)
    assert counts == [1]
