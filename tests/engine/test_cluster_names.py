"""Cluster names in one engine: traffic from another cluster, and adopting a name."""

import random

import pytest

from tests.engine.bench import CODEC, Bench, address_of, alive
from tests.engine.exchanging import join, record, refusal_of, table
from trio_gossip._model.failures import RefusalReason
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._native.fields import cluster_mark
from trio_gossip.codec._services import STREAM_GOSSIP_SERVICE
from trio_gossip.codec.messages import Ping, Refusal, ServiceRequest, StreamPing
from trio_gossip.engine import Engine, Remark


def remarks(bench):
    return [each.text for each in bench.outputs if isinstance(each, Remark)]


def ping_by_stream(bench, cluster):
    """Receive a stream ping from a member of ``cluster``, and return the exchange."""
    exchange = bench.accept()
    bench.frames(exchange, StreamPing(7, "me", "peer", cluster_mark(cluster)))
    return exchange


def packet_of(cluster, *messages):
    codec = NativeCodec(cluster)
    return codec.pack([codec.encode(each) for each in messages])


def carry(bench, packet, cluster):
    """Receive a packet in a request from the member "a", and return the exchange."""
    exchange = bench.accept("a")
    bench.frames(exchange, ServiceRequest("a", "me", STREAM_GOSSIP_SERVICE, packet, cluster))
    return exchange


@pytest.mark.parametrize(
    ("source", "target", "is_adopted"),
    [("a", "other", True), ("stranger", "me", True), ("stranger", "other", False)],
)
def test_a_packet_with_a_name_is_handled_only_after_adopting_it(source, target, is_adopted):
    bench = Bench()
    bench.know("a")
    packet = packet_of("blue", Ping(1, target, source, None), alive("new"))
    bench.do("receive_packet", packet, address_of(source))
    assert bench.engine.cluster_id == cluster_mark("blue" if is_adopted else "")
    assert (bench.engine.member("new") is not None) == is_adopted


@pytest.mark.parametrize(("in_packet", "in_request"), [("blue", b""), ("", cluster_mark("blue"))])
def test_a_name_is_adopted_from_a_stream_too(in_packet, in_request):
    bench = Bench()
    bench.know("a")
    carry(bench, packet_of(in_packet, alive("new")), in_request)
    assert bench.engine.cluster_id == cluster_mark("blue")
    assert bench.engine.member("new") is not None


@pytest.mark.parametrize(
    ("cluster", "reason"), [("green", RefusalReason.NOT_ADMITTED), ("", RefusalReason.BUSY)]
)
def test_a_member_that_has_another_name_or_none_yet_gets_no_response(cluster, reason):
    bench = Bench(cluster="blue")
    bench.know("a")
    exchange = carry(bench, packet_of("", alive("new")), cluster_mark(cluster))
    assert refusal_of(bench, exchange).reason == reason
    assert bench.engine.member("new") is None


def test_a_packet_from_another_cluster_is_dropped_and_logged():
    bench = Bench(cluster="blue")
    bench.do("receive_packet", packet_of("green", alive("a")), address_of("a"))
    assert bench.engine.member("a") is None
    [text] = remarks(bench)
    assert text.startswith(f"dropping traffic from {address_of('a')}")
    assert "blue" in text


def test_a_stream_ping_from_another_cluster_is_refused_with_the_name_of_ours():
    bench = Bench(cluster="blue")
    refusal = refusal_of(bench, ping_by_stream(bench, "green"))
    assert refusal.reason == RefusalReason.WRONG_MEMBER
    assert refusal.text.startswith("this is me of")
    assert "blue" in refusal.text


def test_a_member_with_a_custom_codec_adopts_the_cluster_of_its_seed():
    class Custom:
        """A codec that is not a ``NativeCodec``, and cannot mark its packets."""

        def __getattr__(self, name):
            assert name != "belong"
            return getattr(CODEC, name)

    bench = Bench()
    bench.engine = Engine(
        bench.config, address_of("me"), rng=random.Random(1), packet_limit=1400, codec=Custom()
    )
    bench.do("start")
    exchange = join(bench)
    bench.frames_sent(exchange)
    frames = table(record("peer"))
    frames[-1].cluster = cluster_mark("blue")
    bench.frames(exchange, *frames)
    assert remarks(bench) == ["no cluster name is set; adopted that of peer"]
    for cluster in ("blue", "green"):
        [response] = bench.frames_sent(ping_by_stream(bench, cluster))
        assert isinstance(response, Refusal) == (cluster == "green")
