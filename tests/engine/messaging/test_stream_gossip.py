"""Gossip over streams: its limits, and the packets and commands that it rejects."""

import pytest

from tests.engine.bench import CODEC, alive
from tests.engine.detecting import stream_connects, watching
from tests.engine.detector.by_stream import answering_by_stream
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Broadcast, Ping, Refusal, ServiceAnswer, ServiceRequest
from trio_gossip.engine._messaging.stream_gossip import STREAM_GOSSIP_SERVICE

NO_SERVICE = Refusal(RefusalReason.INCOMPATIBLE, "no such service")


def tunnel(bench, packet):
    """Deliver a packet from ``a`` over a stream, and return the response."""
    exchange = bench.accept("a")
    bench.frames(exchange, ServiceRequest("a", "me", STREAM_GOSSIP_SERVICE, packet))
    [response] = bench.frames_sent(exchange)
    return response


@pytest.mark.parametrize(
    "limit", ["_messaging.stream_gossip.IN_FLIGHT_MAX", "_streams.requests.REQUESTS_MAX"]
)
def test_gossip_falls_back_to_datagrams_when_too_many_streams_are_open(limit, monkeypatch):
    monkeypatch.setattr(f"trio_gossip.engine.{limit}", 1)
    bench = answering_by_stream()
    assert bench.count("packet_carried") == 1
    assert bench.messages(Broadcast, to="x")


def test_a_malformed_tunnelled_packet_is_refused():
    bench = watching("a")
    response = tunnel(bench, b"\x82")
    assert isinstance(response, Refusal)
    assert "this packet is" in response.text
    assert not bench.count("packet_carried_in")


def test_a_tunnelled_ping_is_not_acked_but_the_gossip_beside_it_is_applied():
    """An ack would claim that datagrams reach this member."""
    bench = watching("a")
    packet = CODEC.pack([CODEC.encode(Ping(7, "me", "a")), CODEC.encode(alive("c"))])
    assert isinstance(tunnel(bench, packet), ServiceAnswer)
    assert not bench.sent
    assert bench.state("c") is MemberState.ALIVE
    assert bench.count("packet_carried_in") == 1


def test_the_service_has_no_commands():
    with pytest.raises(LocalProtocolError, match="has no commands"):
        watching("a").do("call_service", STREAM_GOSSIP_SERVICE, object(), token=1)


def tunnelling(stream_acks):
    """Return a bench and its open tunnel to ``x``, which has acked some probes only by stream."""
    bench = answering_by_stream(stream_acks)
    exchange = stream_connects(bench, "x")
    [request] = bench.frames_sent(exchange)
    assert request.service == STREAM_GOSSIP_SERVICE
    bench.clear()
    return bench, exchange


def test_a_packet_whose_tunnel_is_refused_is_sent_as_a_datagram():
    bench, exchange = tunnelling(stream_acks=2)
    bench.frames(exchange, NO_SERVICE)
    assert len(bench.messages(Broadcast, to="x")) == 1


def test_a_packet_whose_tunnel_is_accepted_is_not_sent_again():
    bench, exchange = tunnelling(stream_acks=2)
    bench.frames(exchange, ServiceAnswer(b""))
    assert not bench.sent


def test_a_packet_that_also_went_as_a_datagram_is_not_sent_again_after_a_refusal():
    bench, exchange = tunnelling(stream_acks=1)
    bench.frames(exchange, NO_SERVICE)
    assert not bench.sent
