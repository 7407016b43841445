"""Tests of in-memory addresses and datagrams: latency, order, bounds and unreachable ports."""

import errno

import attrs
import pytest
import trio
import trio.testing

from tests.transports.memory.helpers import UNUSED_ADDRESS, connect, hosts
from trio_gossip._model.addresses import Address
from trio_gossip.transport import Packet, Refused
from trio_gossip_transports import MemoryNetwork

pytestmark = pytest.mark.usefixtures("autojump_clock")


# -- addresses --------------------------------------------------------------------------


async def test_a_taken_address_cannot_be_opened_again_until_it_is_closed():
    network, first, _ = hosts()
    assert first.local_address == Address("a", 7946)
    with pytest.raises(OSError, match=r"cannot bind a:7946: address already in use") as caught:
        network.transport("a")
    assert caught.value.errno == errno.EADDRINUSE
    await first.aclose()
    second = network.transport("a")
    await first.aclose()  # closing the old transport does not affect the new one
    with pytest.raises(OSError, match="already in use"):
        network.transport("a")
    second.send_packet(b"x", second.local_address)
    assert await second.receive_packets() == [Packet(b"x", second.local_address)]


async def test_a_host_can_bind_many_ports_and_port_zero_picks_a_free_one():
    network = MemoryNetwork()
    ports = {network.transport("a", port).local_address.port for port in (1, 2, 0, 0)}
    assert len(ports - {0}) == 4


@pytest.mark.parametrize(("host", "port"), [("", 1), ("a:b", 1), ("a", -1), ("a", 65_536)])
def test_an_invalid_host_or_port_is_rejected(host, port):
    with pytest.raises(ValueError, match=r"host|port"):
        MemoryNetwork().transport(host, port)


async def test_separate_networks_are_isolated():
    here, there = MemoryNetwork().transport("a"), MemoryNetwork().transport("b")
    with pytest.raises(ConnectionRefusedError):
        await here.open_stream(there.local_address)


# -- datagrams --------------------------------------------------------------------------


async def test_only_bytes_are_carried_and_a_buffer_is_copied_when_it_is_sent():
    transport = MemoryNetwork(packet_limit=10).transport("a")
    for thing in ("text", 7, None, ["list"], [1, 2]):
        with pytest.raises(TypeError, match="a packet must be bytes"):
            transport.send_packet(thing, transport.local_address)
    with pytest.raises(ValueError, match="11 bytes; the limit is 10"):
        transport.send_packet(bytes(11), transport.local_address)
    assert transport.statistics().sent == 0
    buffer = bytearray(b"before")
    for view in (buffer, memoryview(buffer)):
        transport.send_packet(view, transport.local_address)
    buffer[:] = b"after!"
    packets = await transport.receive_packets()
    assert [(packet.data, type(packet.data)) for packet in packets] == [(b"before", bytes)] * 2


async def test_a_packet_arrives_after_exactly_the_latency():
    _, left, right = hosts(latency=0.25)
    started = trio.current_time()
    left.send_packet(b"x", right.local_address)
    await trio.sleep(0.2499)
    assert right.receive_packets_nowait() == []
    assert len(await right.receive_packets()) == 1
    assert trio.current_time() - started == pytest.approx(0.25)


async def test_a_receiver_that_sleeps_is_woken_for_an_earlier_arrival():
    network, far, near = hosts()
    here = network.transport("here")
    network.set_link("a", "here", latency=10.0)
    network.set_link("b", "here", latency=1.0)
    started = trio.current_time()
    arrivals = []

    async def receive():
        while len(arrivals) < 2:
            for packet in await here.receive_packets():
                arrivals.append((packet.data, trio.current_time() - started))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(receive)
        far.send_packet(b"far", here.local_address)
        await trio.testing.wait_all_tasks_blocked()
        near.send_packet(b"near", here.local_address)
    assert arrivals == [(b"near", pytest.approx(1.0)), (b"far", pytest.approx(10.0))]


async def test_traffic_wakes_only_the_task_that_reads_it_and_only_when_it_arrives():
    """Needless steps of tasks would be a fifth of what a test in the kit costs."""
    _, left, right = hosts(latency=1.0)
    sender, receiver = await connect(left, right)
    started = trio.current_time()
    steps = []

    class Steps(trio.abc.Instrument):
        def before_task_step(self, task):
            if task.parent_nursery is nursery:
                steps.append((task.name, trio.current_time() - started))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(right.receive_packets, name="packets")
        nursery.start_soon(receiver.receive_some, name="bytes")
        nursery.start_soon(right.accept_stream, name="streams")
        await trio.testing.wait_all_tasks_blocked()
        trio.lowlevel.add_instrument(Steps())
        left.send_packet(b"x", right.local_address)
        await sender.send_all(b"x")
        await trio.sleep(10)
        assert sorted(steps) == [("bytes", 1.0), ("packets", 1.0)]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("latency", [0.0005, (0.0, 1.0)])
async def test_without_faults_packets_arrive_in_order_and_no_fault_is_counted(latency):
    network, left, right = hosts(latency=latency)
    for number in range(100):
        left.send_packet(bytes([number]), right.local_address)
    assert network.statistics().queued == right.statistics().queued == 100
    seen = []
    while len(seen) < 100:
        seen += [packet.data[0] for packet in await right.receive_packets()]
    assert seen == list(range(100))
    total = network.statistics()
    assert attrs.evolve(total, sent=0, delivered=0) == type(total)()
    assert total.sent == total.delivered == 100
    assert left.statistics().sent == right.statistics().delivered == 100


async def test_the_inbox_is_bounded_and_drops_the_newest():
    network, left, right = hosts(inbox_limit=5)
    for number in range(8):
        left.send_packet(bytes([number]), right.local_address)
    assert [packet.data[0] for packet in await right.receive_packets()] == [0, 1, 2, 3, 4]
    assert right.statistics().overflowed == network.statistics().overflowed == 3
    assert network.statistics().delivered == 5


async def test_closing_a_sender_keeps_its_packets_in_flight_and_its_counters():
    network, left, right = hosts(latency=0.1)
    left.send_packet(b"last words", right.local_address)
    await left.aclose()
    for poll in (left.receive_packets_nowait, left.refusals_nowait):
        with pytest.raises(trio.ClosedResourceError):
            poll()
    with pytest.raises(trio.ClosedResourceError):
        await left.resolve(UNUSED_ADDRESS)
    network.transport("a")
    assert await right.receive_packets() == [Packet(b"last words", left.local_address)]
    assert left.statistics().sent == network.statistics().sent == 1


# -- unreachable ports (test_wrappers.py covers waking the receiver) -------------------


async def test_a_packet_to_an_unbound_address_is_refused_after_the_round_trip():
    network, sender, _ = hosts(latency=0.1)
    sender.send_packet(b"x", UNUSED_ADDRESS)
    await trio.sleep(0.199)
    assert sender.refusals_nowait() == []
    await trio.sleep(0.002)
    assert sender.refusals_nowait() == [Refused(UNUSED_ADDRESS)]
    assert sender.refusals_nowait() == []
    assert network.statistics().refused == sender.statistics().refused == 1


@pytest.mark.long
async def test_the_refusals_kept_are_bounded():
    network, sender, _ = hosts()
    for number in range(200):
        gone = network.transport(f"gone-{number}")
        await gone.aclose()
        for _ in range(6):
            sender.send_packet(b"x", gone.local_address)
    await trio.sleep(1)
    assert len(sender.refusals_nowait()) == 1024
    assert sender.statistics().refused == 1200


async def test_refusals_are_limited_to_a_burst_of_six_and_then_one_per_second():
    network, one, two = hosts(latency=0.0)
    await network.transport("nobody").aclose()
    for _ in range(10):
        one.send_packet(b"x", UNUSED_ADDRESS)
    two.send_packet(b"x", UNUSED_ADDRESS)
    assert len(one.refusals_nowait()) == 6
    assert len(two.refusals_nowait()) == 1  # the limit is per sending host
    for pause, expected in ((0.5, 0), (0.625, 1), (0.5, 0), (3.5, 4), (60.0, 6)):
        await trio.sleep(pause)
        for _ in range(10):
            one.send_packet(b"x", UNUSED_ADDRESS)
        assert len(one.refusals_nowait()) == expected


async def test_closing_an_endpoint_refuses_packets_in_flight():
    network, left, right = hosts(latency=0.1)
    left.send_packet(b"never arrives", right.local_address)
    await trio.sleep(0.05)
    await right.aclose()
    reopened = network.transport("b")
    await trio.sleep(0.2)
    assert left.refusals_nowait() == [Refused(right.local_address)]
    assert reopened.receive_packets_nowait() == []
    assert network.statistics().refused == 1


async def test_a_pending_refusal_does_not_delay_packets():
    """A refusal is scheduled in advance, and must not delay packets from the same host."""
    network, left, right = hosts(latency=1.0)
    left.send_packet(b"under way", right.local_address)
    await right.aclose()
    reopened = network.transport("b")
    started = trio.current_time()
    reopened.send_packet(b"back again", left.local_address)
    assert [packet.data for packet in await left.receive_packets()] == [b"back again"]
    assert trio.current_time() - started == pytest.approx(1.0)


async def test_a_reopened_sender_does_not_get_the_refusals_of_its_predecessor():
    """A refusal goes to the transport that sent the packet, not a later one at its address."""
    network, before, peer = hosts(latency=0.1)
    before.send_packet(b"under way", peer.local_address)
    await before.aclose()
    after = network.transport("a")
    await peer.aclose()
    await trio.sleep(1)
    assert after.refusals_nowait() == []
    assert (before.statistics().refused, after.statistics().refused) == (1, 0)


async def test_sending_to_nonexistent_hosts_does_not_accumulate_state():
    network, sender, _ = hosts()
    for number in range(1000):
        sender.send_packet(b"x", Address(f"ghost-{number}", 7946))
    assert len(network._fabric.paths) <= 2
