"""Reliable messages on persistent connections, and subscriptions that are slow or not read."""

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.world import next_of, until
from trio_gossip import Lagged, MessageReceived, PeerUnreachableError
from trio_gossip._bootstrap.snapshot import Snapshot
from trio_gossip._control.handlers import Control
from trio_gossip._runtime.messages import receiver
from trio_gossip._runtime.messages.sender import MessageSender


def counters(cluster):
    return cluster.statistics().engine.counters


async def payloads(events, count):
    return [(await next_of(events, MessageReceived)).payload for _ in range(count)]


async def collect(events, into, pause=0.0):
    async for event in events:
        into.append(event.payload if isinstance(event, MessageReceived) else event)
        await trio.sleep(pause)


@pytest.mark.long
async def test_messages_share_one_connection_and_are_not_treated_as_calls(world):
    a, b = await world.cluster_of("ab")
    world.network.set_faults(latency=0.01)

    @b.answers(receiver.HANDLER_NAME)
    async def same_name(_):
        pytest.fail("a message has reached a handler")

    with b.events():
        await a.send_reliable("b", b"opens the connection")
        start = trio.current_time()
        for _ in range(10):
            await a.send_reliable("b", b"x")
    assert trio.current_time() - start == pytest.approx(10 * 0.02)  # one round trip each
    assert not [name for each in (a, b) for name in counters(each) if name.startswith("ask")]


@pytest.mark.long
async def test_a_message_that_races_with_an_idle_timeout_arrives_once(world, nursery, monkeypatch):
    monkeypatch.setattr(receiver, "IDLE_SECONDS", 1.0)
    a, b = await world.cluster_of("ab", stream_timeout=1.0)
    world.network.set_faults(latency=0.05)
    got = []
    with b.events() as events:
        nursery.start_soon(collect, events, got)
        for step in range(8):
            await a.send_reliable("b", b"%d" % step)
            await trio.sleep(1.65 + 0.03 * step)
    assert got == [b"%d" % step for step in range(8)]


@pytest.mark.long
async def test_a_connection_beyond_the_keep_limit_is_served_and_then_closed(world, monkeypatch):
    monkeypatch.setattr(receiver, "CONNECTIONS_KEPT_MAX", 1)
    a, b, c = await world.cluster_of("abc")
    events = c.events()
    await a.send_reliable("c", b"kept")
    async with trio.open_nursery() as nursery:
        for _ in range(50):
            nursery.start_soon(b.send_reliable, "c", bytes(1000))
    assert await payloads(events, 51) == [b"kept"] + 50 * [bytes(1000)]
    assert counters(c)["message_connection_not_kept"] == 1
    with trio.fail_after(1):
        await until(lambda: (a.statistics().streams, b.statistics().streams) == (1, 0))


@pytest.mark.long
async def test_long_messages_beyond_the_memory_budget_wait_for_their_turn(world):
    a, b = await world.cluster_of("ab", message_bytes_max=50_000)
    events = b.events()
    async with trio.open_nursery() as nursery:
        for _ in range(12):
            nursery.start_soon(a.send_reliable, "b", bytes(50_000))
    assert await payloads(events, 12) == 12 * [bytes(50_000)]


async def test_a_draining_member_receives_messages(world, nursery):
    a, b = await world.cluster_of("ab")

    @b.answers("slow")
    async def slow(_):
        await trio.sleep(2)

    nursery.start_soon(a.ask, "b", "slow")
    await trio.sleep(0.1)
    nursery.start_soon(b.leave)
    await trio.sleep(0.1)
    with b.events() as events:
        await a.send_reliable("b", b"x")
        assert await payloads(events, 1) == [b"x"]


@pytest.mark.long
async def test_a_member_without_the_capability_gets_a_stream_for_each_message(world, monkeypatch):
    monkeypatch.setattr(MessageSender, "capabilities", 0)
    a, b = await world.cluster_of("ab")
    with b.events() as events:
        await a.send_reliable("b", b"x")
        assert await payloads(events, 1) == [b"x"]
    assert driver_of(a).features.sender.open == 0


@pytest.mark.long
async def test_an_unread_subscription_lags_and_delays_the_sender_only_once(world, nursery):
    a, b = await world.cluster_of("ab")
    got, sent = [], [b"%d" % number for number in range(20)]
    with b.events(limit=2) as stalled, b.events(limit=2) as quick:
        nursery.start_soon(collect, quick, got)
        with trio.fail_after(6):
            for payload in sent:
                await a.send_reliable("b", payload)
        await until(lambda: got == sent)
        assert [(await next_of(stalled, MessageReceived)).payload for _ in range(2)] == sent[:2]
        assert await anext(stalled) == Lagged(18)
    assert b.statistics().events_missed == 18


@pytest.mark.long
async def test_a_slow_reader_beside_a_quick_one_misses_nothing(world, nursery):
    a, b = await world.cluster_of("ab")
    slowly, quickly, sent = [], [], [b"%d" % number for number in range(6)]
    with b.events(limit=2) as slow, b.events() as quick:
        nursery.start_soon(collect, slow, slowly, 4.0)
        nursery.start_soon(collect, quick, quickly)
        await trio.sleep(6)  # idle time does not count as a stall
        for payload in sent:
            await a.send_reliable("b", payload)
        await trio.sleep(9)
    assert slowly == quickly == sent


async def discard(_):
    await trio.lowlevel.checkpoint()


async def wait_for_a_member(cluster, _folder):
    await cluster.wait_member("never")


async def keep_a_snapshot(cluster, folder):
    snapshot = Snapshot(str(folder / "members"))
    snapshot.write = discard  # avoid a thread in virtual time
    await snapshot.keep(cluster)


async def serve_a_monitor(cluster, _folder):
    await Control([], cluster, None, None, {})._monitor(discard)


@pytest.mark.long
@pytest.mark.parametrize("observe", [wait_for_a_member, keep_a_snapshot, serve_a_monitor])
async def test_the_library_does_not_count_as_a_reader_of_messages(world, tmp_path, observe):
    a, b = await world.cluster_of("ab")
    async with trio.open_nursery() as waiting:
        waiting.start_soon(observe, b, tmp_path)
        with b.events(limit=1):
            await a.send_reliable("b", b"fills it")
            with pytest.raises(PeerUnreachableError, match="timed out"):
                await a.send_reliable("b", b"waits")
        waiting.cancel_scope.cancel()
    assert b.statistics().events_missed == 0
