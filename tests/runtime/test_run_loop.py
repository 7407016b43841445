"""The run loop: sockets before timers, new deadlines while it waits, pauses of the process."""

import pytest
import trio

from tests.runtime.world import World, seed_of, soon, state_at
from tests.runtime.wrapping import WrappedTransport
from trio_gossip import (
    Address,
    MemberFailed,
    MemberState,
    MemberSuspected,
    MessageReceived,
    Packet,
    Versions,
)
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Alive, Broadcast, Ping
from trio_gossip_transports import MemoryNetwork

CODEC = NativeCodec()
PEER = Address("10.0.0.2", 7946)


class PollOnly(WrappedTransport):
    """A transport that never signals readiness, so that its packets are found only by polling."""

    async def receive_packets(self):
        await trio.sleep_forever()
        raise AssertionError


@pytest.mark.long
async def test_an_ack_waiting_in_the_socket_is_read_before_the_probe_times_out(world):
    transport = PollOnly(world.network.transport("10.0.0.1"))
    a = await world.start("a", transport=transport)
    b = await world.start("b")
    await b.join([seed_of("a")])
    with a.events() as events:
        await trio.sleep(100)
        events.end()
        assert [e for e in [e async for e in events] if isinstance(e, MemberSuspected)] == []
    counters = a.statistics().engine.counters
    assert counters["probe_acked"] > 50
    assert "probe_failed" not in counters


@pytest.mark.long
async def test_more_packets_than_one_batch_are_drained_before_a_timer(world):
    transport = PollOnly(world.network.transport("10.0.0.1"))
    a = await world.start("a", transport=transport, probe_interval=10.0)
    b = await world.start("b")
    await b.join([seed_of("a")])
    with a.events() as events:
        for number in range(500):
            b.send("a", b"%d" % number)
        with trio.fail_after(30):
            numbers = []
            while len(numbers) < 500:
                event = await events.__anext__()
                assert isinstance(event, MessageReceived)
                numbers.append((int(event.payload), trio.current_time()))
    assert [number for number, _ in numbers] == list(range(500))
    assert len({at for _, at in numbers}) == 1  # all in one turn of the loop


class PlainPairs(WrappedTransport):
    """A transport that returns plain tuples instead of ``Packet`` objects."""

    async def receive_packets(self):
        return [(data, source) for data, source in await self.inner.receive_packets()]

    def receive_packets_nowait(self):
        return [(data, source) for data, source in self.inner.receive_packets_nowait()]


@pytest.mark.long
async def test_a_transport_may_return_plain_tuples_instead_of_packets(world):
    """The first datagram must not stop the cluster with an AttributeError."""
    a = await world.start("a", transport=PlainPairs(world.network.transport("10.0.0.1")))
    b = await world.start("b")
    await b.join([seed_of("a")])
    assert await b.ping("a") > 0.0
    assert a.health_score == 0


class Injecting(WrappedTransport):
    """A transport that returns the test's packets in batches, and records what is sent."""

    def __init__(self, inner):
        super().__init__(inner)
        self.packets = []
        self.handled = []
        self.put = trio.Event()

    def inject(self, packets):
        self.packets += packets
        self.put.set()

    async def receive_packets(self):
        self.put = trio.Event()
        await self.put.wait()
        return self.receive_packets_nowait()

    def receive_packets_nowait(self):
        batch, self.packets = self.packets[:32], self.packets[32:]
        return batch

    def send_packet(self, data, address, peer_name=None):
        self.handled += [type(each).__name__ for each in CODEC.unpack_untrusted(data)][:1]


def packet_of(*messages, source=PEER):
    return Packet(CODEC.pack([CODEC.encode(message) for message in messages]), source)


async def start_injecting(world):
    """Start a member that knows one peer and has finished gossiping about it."""
    transport = Injecting(world.network.transport("10.0.0.1"))
    a = await world.start("a", transport=transport, scan_interval=1000.0, ring_interval=None)
    transport.inject([packet_of(Alive(5, "b", PEER, b"", Versions().pack()))])
    await trio.sleep(5)
    transport.handled.clear()
    return a, transport


@pytest.mark.long
async def test_a_ping_queued_behind_two_thousand_broadcasts_is_acked_first(world):
    a, transport = await start_injecting(world)
    broadcasts = [packet_of(Broadcast("b", 5, number, b"x")) for number in range(1, 2001)]
    with a.events(limit=5000) as events:
        transport.inject([*broadcasts, packet_of(Ping(7, "a", "b"))])
        await soon(events.__anext__)
        assert transport.handled[:1] == ["Ack"]
        for _ in range(1999):
            await soon(events.__anext__)
    assert transport.handled.count("Ack") == 1


@pytest.mark.long
async def test_a_flood_of_pings_does_not_starve_broadcasts(world):
    a, transport = await start_injecting(world)
    flood = [packet_of(Ping(number, "a", "b")) for number in range(1000)]
    with a.events() as events:
        transport.inject([*flood, packet_of(Broadcast("b", 5, 1, b"x")), *flood])
        event = await soon(events.__anext__)
        assert isinstance(event, MessageReceived)
        assert transport.handled.count("Ack") < 100


@pytest.mark.long
async def test_a_broadcast_wakes_a_sleeping_run_loop(world):
    quiet = {"scan_interval": 50.0, "ring_interval": None}
    a, b = await world.cluster_of("ab", **quiet)
    await trio.sleep(20)
    with b.events() as events:
        start = trio.current_time()
        a.broadcast(b"now")
        await soon(events.__anext__)
    # Gossip waits briefly for more updates.
    assert trio.current_time() - start == pytest.approx(0.0015)


@pytest.mark.long
@pytest.mark.parametrize("pause", [1.0, 30.0, 3600.0])
async def test_a_process_pause_causes_no_suspicion_or_failure(world, pause):
    clusters = await world.cluster_of("abcd")
    clock = trio.lowlevel.current_clock()
    suspicions = world.listen(clusters, MemberSuspected, MemberFailed)
    for _ in range(20):
        await trio.sleep(0.37)  # so that pauses fall on all phases of a probe
        clock.jump(pause)
    await trio.sleep(60)
    assert suspicions == []
    assert all(cluster.statistics().engine.stalls for cluster in clusters)
    assert [cluster.health_score for cluster in clusters] == [0] * 4


@pytest.mark.long
async def test_a_local_pause_does_not_count_towards_a_suspicion_timeout(world):
    a, _ = await world.cluster_of("ab")
    clock = trio.lowlevel.current_clock()
    await world.kill("b")
    await soon(a.wait_member, "b", state="suspect")
    clock.jump(1000)
    await trio.sleep(1)
    assert state_at(a, "b") is MemberState.SUSPECT
    await soon(a.wait_member, "b", state="failed")


async def test_a_malformed_packet_is_counted_and_ignored(world):
    a = await world.start("a")
    stranger = await world.stranger()
    for data in (b"", b"\xff" * 1400, b"\x82\x01\x80", b"\x81\x01"):
        stranger.send_packet(data, a.local.address)
    await trio.sleep(1)
    counters = a.statistics().engine.counters
    assert sum(count for name, count in counters.items() if name.startswith("packet_")) == 4
    assert a.members() == (a.local,)


@pytest.mark.long
@pytest.mark.parametrize(
    ("state", "before", "seconds"), [("failed", MemberSuspected, 1.0), ("reaped", MemberFailed, 30)]
)
async def test_wait_member_returns_even_if_its_event_was_dropped_in_a_flood(
    nursery, state, before, seconds
):
    """The change comes in the same turn as more messages than the wait's subscription holds."""
    world = World(nursery, MemoryNetwork(seed=7, inbox_limit=4096))
    a = await world.start("a", transport=PollOnly(world.network.transport("10.0.0.1")))
    b, c = await world.start("b"), await world.start("c")
    for cluster in (b, c):
        await cluster.join([seed_of("a")])
    waited = []

    async def wait():
        waited.append((await a.wait_member("b", state=state)).name)

    with a.events() as events:
        await world.kill("b")
        while not isinstance(await soon(events.__anext__), before):
            pass
        due = trio.current_time() + seconds
    nursery.start_soon(wait)
    await trio.sleep_until(due - 0.01)
    for _ in range(1500):
        c.send("a", b"x")
    await trio.sleep_until(due + 1)
    assert state_at(a, "b") == (None if state == "reaped" else state)
    assert a.statistics().events_missed > 0
    assert waited == ["b"]
