"""A compressed stream that takes many turns, on memberlist's wire."""

import pytest

from tests.codec.lzw import compressed
from tests.engine.bench import Bench
from trio_gossip._model.addresses import Address
from trio_gossip.codec._memberlist.serf import SerfCodec
from trio_gossip.codec._memberlist.streams import SLICE_BYTES
from trio_gossip.codec.messages import Ack, MessageOpen, Ping, SyncOpen

pytestmark = pytest.mark.long

CODEC = SerfCodec("", 300)
HERE = Address("127.0.0.1", 7946)
SLICES = 12
SIZE = SLICES * SLICE_BYTES
OPENINGS = [MessageOpen("", "me", SIZE), SyncOpen("", HERE, joining=False, state_size=SIZE)]


@pytest.fixture
def bench(monkeypatch):
    monkeypatch.setattr("tests.engine.bench.CODEC", CODEC)
    monkeypatch.setattr("tests.engine.bench.address_of", lambda name: HERE)
    return Bench(wire="serf")


def send(bench, opening, *, missing=0):
    """Pass a stream that expands to ``SIZE`` bytes to the engine in one read."""
    exchange = bench.accept()
    data = compressed(CODEC.encode_frame(opening) + bytes(SIZE))
    bench.do("exchange_received", exchange, data[: len(data) - missing])
    return exchange


@pytest.mark.parametrize("opening", OPENINGS, ids=["message", "state"])
def test_pings_are_acked_between_the_slices_of_a_stream(bench, opening):
    exchange = send(bench, opening)
    while bench.engine.exchange_is_behind(exchange):
        bench.receive(HERE, Ping(7, "me", "go"))
        bench.do("exchange_received", exchange, b"")
    assert len(bench.messages(Ack)) >= SLICES


def decompress_slowly(bench, exchange):
    """Take longer than the inactivity timeout for all slices together."""
    while bench.engine.exchange_is_behind(exchange):
        bench.wait(1.5 * bench.config.stream_timeout / SLICES)
        bench.do("exchange_received", exchange, b"")


def test_the_time_to_decompress_a_state_does_not_count_as_the_peers_silence(bench):
    decompress_slowly(bench, send(bench, OPENINGS[1]))
    assert bench.count("exchange_timed_out") == 0


def test_a_peer_that_stops_within_its_state_still_times_out(bench):
    decompress_slowly(bench, send(bench, OPENINGS[1], missing=20))
    assert bench.count("exchange_timed_out") == 0
    bench.wait(bench.config.stream_timeout + 1)
    assert bench.count("exchange_timed_out") == 1
