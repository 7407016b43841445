"""Floods against unencrypted members, which must stay on time, bounded and accuse no peer.

``tests/engine`` covers the handling of individual packets, and ``tests/transports/test_floods.py``
covers encrypted members.
"""

import random

import pytest
import trio

from tests.runtime.raw_streams import CODEC, FAR, encoded, read_all, record, table
from tests.runtime.world import address_of, host_of, seed_of, state_at
from tests.runtime.wrapping import WrappedTransport
from trio_gossip import Address, MemberFailed, MemberState, MemberSuspected, Packet
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip._runtime.driver import READ_AGAIN_PACKETS, RECEIVE_SECONDS
from trio_gossip._runtime.inbound import INBOUND_MAX
from trio_gossip._runtime.messages.receiver import IDLE_SECONDS
from trio_gossip.codec.messages import Alive

MEMBERS = "abcd"
"""The real members, none of which may accuse another. Attackers invent other names."""

JUNK = Packet(b"\xff", Address("10.0.9.9", 7946))


class Flooded(WrappedTransport):
    """A transport that returns packets on every poll, and spends ``seconds`` on each batch."""

    seconds = 0.0
    batch = 1

    def receive_packets_nowait(self):
        packets = self.inner.receive_packets_nowait()
        if self.seconds:
            clock = trio.lowlevel.current_clock()
            clock.jump(self.seconds)
            packets += [JUNK] * self.batch
        return packets


@pytest.mark.long
@pytest.mark.parametrize("seconds", [0.002, 0.01, 0.03])
async def test_draining_a_flood_does_not_itself_make_timers_late(world, seconds):
    """Draining 64 batches of expensive packets takes half a second.

    If each packet counted as a stall of the local process, its health score would reach the
    maximum.
    """
    transport = Flooded(world.network.transport(host_of("a")))
    a = await world.start("a", transport=transport)
    b = await world.start("b")
    await b.join([seed_of("a")])
    await world.wait_agreed([a, b])
    alarms = world.listen([a, b], MemberSuspected, MemberFailed)
    await trio.sleep(1)
    transport.seconds = seconds
    await trio.sleep(40)
    transport.seconds = 0.0
    statistics = a.statistics().engine
    assert statistics.counters["packet_cbor"] > 50
    assert statistics.lateness_max <= RECEIVE_SECONDS + seconds + 0.01
    assert statistics.stalls == 0
    assert a.health_score == 0
    assert [alarm for alarm in alarms if alarm.member.name in MEMBERS] == []


async def test_reading_full_batches_does_not_make_timers_late(world):
    transport = Flooded(world.network.transport(host_of("a")))
    a = await world.start("a", transport=transport)
    transport.batch = READ_AGAIN_PACKETS
    transport.seconds = RECEIVE_SECONDS
    await trio.sleep(5)
    transport.seconds = 0.0
    statistics = a.statistics().engine
    assert statistics.counters["packet_cbor"] >= READ_AGAIN_PACKETS
    assert statistics.stalls == 0


@pytest.mark.long
async def test_a_flood_of_fake_members_is_capped_and_no_real_member_is_suspected(world):
    clusters = await world.cluster_of("abc", members_max=64)
    alarms = world.listen(clusters, MemberSuspected, MemberFailed)
    stranger = await world.stranger()
    for number in range(500):
        name = f"nobody-{number}"
        packet = CODEC.pack([CODEC.encode(Alive(1, name, FAR, b"", VERSIONS_DEFAULT))])
        stranger.send_packet(packet, address_of("a"))
        if not number % 100:
            await trio.sleep(0.1)
    await trio.sleep(10)
    for cluster in clusters:
        assert len(cluster.members(all=True)) <= 64
    a = clusters[0].statistics().engine
    assert a.counters["refused_table_full"] >= 500 - 64
    assert a.membership_queue <= 64
    with trio.fail_after(300):  # until all invented members are reaped
        while any(len(cluster.members(all=True)) != 3 for cluster in clusters):
            await trio.sleep(1)
    assert [alarm for alarm in alarms if alarm.member.name in MEMBERS] == []
    for cluster in clusters:
        assert {state_at(cluster, name) for name in "abc"} == {MemberState.ALIVE}


@pytest.mark.long
async def test_a_combined_flood_from_several_hosts_causes_no_false_suspicion(world):
    """Flood a member with junk, joins and streams at the same time.

    Two hosts must not be able to occupy all stream slots and keep peers from reaching the member.
    """
    clusters = await world.cluster_of("abcd")
    alarms = world.listen(clusters, MemberSuspected, MemberFailed)
    strangers = [await world.stranger(f"10.0.9.{host}") for host in range(1, 4)]
    rng = random.Random(8)
    sent = 0

    async def hold(number):
        while True:
            async with await strangers[number % 3].open_stream(address_of("a")) as stream:
                await read_all(stream)
            await trio.sleep(0.5)

    async def join(number):
        while True:
            name = f"nobody-{number}-{rng.getrandbits(32)}"
            async with await strangers[number % 3].open_stream(address_of("a")) as stream:
                await stream.send_all(encoded(table(record(name))))
                await read_all(stream)
            await trio.sleep(1)

    async with trio.open_nursery() as flood:
        for number in range(5):
            flood.start_soon(join, number)
        await trio.sleep(3)
        for number in range(int(0.9 * INBOUND_MAX)):  # more than three hosts may have
            flood.start_soon(hold, number)
        for _ in range(1000):
            for stranger in strangers:
                stranger.send_packet(rng.randbytes(60), address_of("a"))
                sent += 1
            await trio.sleep(0.02)
        statistics = clusters[0].statistics()
        assert statistics.streams_rejected > 1000
        # Three hosts that use their full shares leave the fourth share free.
        assert 0.7 * INBOUND_MAX < statistics.streams < 0.8 * INBOUND_MAX
        for cluster in clusters[1:]:
            await cluster.send_reliable("a", b"all the same")
        flood.cancel_scope.cancel()
    await trio.sleep(20)
    statistics = clusters[0].statistics()
    counters = statistics.engine.counters
    dropped = [count for name, count in counters.items() if name.startswith("packet_")]
    assert sum(dropped) >= sent
    assert statistics.streams == len(clusters[1:])  # their message connections
    await trio.sleep(IDLE_SECONDS)
    assert clusters[0].statistics().streams == 0
    assert [alarm for alarm in alarms if alarm.member.name in MEMBERS] == []
