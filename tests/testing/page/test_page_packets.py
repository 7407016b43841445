"""Tests of packet journeys in a trace: their kinds, and matching sends with arrivals."""

from __future__ import annotations

import pytest

from tests.testing.page.page_traces import packed, simulated
from trio_gossip._model.addresses import Address
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec._registry import reader_of
from trio_gossip.codec.messages import Ack, Alive, IndirectPing, Leave, Nack, Ping, Suspect
from trio_gossip.testing.page.story import LOST, Journeys, PacketKind, Story, kind_of
from trio_gossip.testing.trace import Trace

ADDRESS = Address("10.0.0.1", 7946)


@pytest.mark.parametrize(
    ("message", "kind"),
    [
        (Ping(1, "b", "a"), PacketKind.PROBE),
        (Ping(1, "b", "c"), PacketKind.INDIRECT),
        (Ack(1), PacketKind.PROBE),
        (Nack(1), PacketKind.INDIRECT),
        (IndirectPing(1, "b", ADDRESS, "a", 500), PacketKind.INDIRECT),
        (Suspect(1, "b", "a"), PacketKind.GOSSIP),
        (Leave(1, 1, "a"), PacketKind.OTHER),
    ],
)
def test_a_packet_has_the_kind_of_its_message(message, kind):
    assert kind_of(packed(message), "a", NativeCodec()) is kind


def test_a_ping_with_a_piggybacked_update_is_classified_as_a_probe():
    codec = NativeCodec()
    alive = Alive(1, "c", ADDRESS, b"", VERSIONS_DEFAULT)
    both = codec.pack([codec.encode(Ping(1, "b", "a")), codec.encode(alive)])
    assert kind_of(both, "a", codec) is PacketKind.PROBE


def test_an_undecodable_packet_is_classified_as_other():
    assert kind_of(b"\xff\xff", "a", NativeCodec()) is PacketKind.OTHER


def test_reordered_packets_are_matched_with_their_own_arrivals():
    one, two = packed(Ack(1)), packed(Ack(2))
    journeys = Journeys()
    journeys.send(1.0, "a", "b", one)
    journeys.send(1.1, "a", "b", two)
    journeys.deliver(1.2, "a", "b", two)
    journeys.deliver(1.5, "a", "b", one)
    assert [journey.took for journey in journeys.all] == pytest.approx([0.5, 0.1])


def test_a_lost_packet_is_not_matched_with_the_arrival_of_an_identical_one():
    same = packed(Ack(1))
    journeys = Journeys()
    journeys.send(1.0, "a", "b", same)
    journeys.lose(1.0, "a", "b")
    journeys.send(1.1, "a", "b", same)
    journeys.deliver(1.2, "a", "b", same)
    assert [journey.took for journey in journeys.all] == pytest.approx([LOST, 0.1])


def test_a_duplicate_adds_a_journey_and_a_corrupted_packet_matches_its_send():
    journeys = Journeys()
    journeys.send(1.0, "a", "b", packed(Ack(1)))
    journeys.deliver(1.1, "a", "b", packed(Ack(1)))
    journeys.deliver(1.3, "a", "b", packed(Ack(1)))
    journeys.send(2.0, "a", "b", packed(Ack(2)))
    journeys.deliver(2.2, "a", "b", b"damaged")
    journeys.deliver(2.4, "a", "b", b"from nowhere")
    assert [journey.took for journey in journeys.all] == pytest.approx([0.1, 0.3, 0.2])


@pytest.mark.long
def test_every_packet_of_a_simulation_has_arrived_or_was_lost():
    simulation, trace = simulated(act=lambda simulation: simulation.crash("n3"))
    journeys = [each for each in Story().read(trace).journeys if each.kind is not PacketKind.STREAM]
    assert len(journeys) == sum(kind == "send" for _, kind, *_ in trace)
    # Packets in flight at the end, or sent to a process that then crashed, count as lost.
    lost = [each for each in journeys if each.took == LOST]
    traced_losses = sum(kind == "lose" for _, kind, *_ in trace)
    assert simulation.injected["loss"] > 10
    assert traced_losses <= len(lost) <= traced_losses + 4
    assert all(0 < each.took <= 0.0011 for each in journeys if each.took != LOST)


def test_memberlist_packets_are_decoded_and_classified():
    codec = MemberlistCodec("b", 300)
    ping = codec.encode(Ping(1, "b", "a"))
    trace = Trace()
    trace.add(0.0, "send", "a", "b", ping)
    assert "ping b" in next(trace.lines())
    assert kind_of(ping, "a", reader_of(ping)) is PacketKind.PROBE
    assert kind_of(codec.encode(Suspect(1, "c", "a")), "a", reader_of(b"\3")) is PacketKind.GOSSIP
