"""Writes that are too long for memberlist's wire, in every session that sends on it.

That wire has no lifelines and no requests of services, and the ack of a message has no bytes.
"""

import pytest

from tests.engine import bench as benches
from tests.engine.bench import UNPROBED, Bench, alive
from tests.engine.exchanging import closes, record
from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip._model.failures import DialFailure, Evidence
from trio_gossip.codec._memberlist.codec import MemberlistCodec
from trio_gossip.codec.messages import MessageOpen, StreamPing, SyncEnd, SyncMembers, SyncOpen
from trio_gossip.engine import Complete, SendFrame
from trio_gossip.engine._streams import exchanges

PEER = Address("127.0.0.2", 7946)
MEMBERS_MAX = 250
GARBAGE = b"\xff" * 20


@pytest.fixture
def bench(monkeypatch):
    monkeypatch.setattr(benches, "CODEC", MemberlistCodec("", 300))
    monkeypatch.setattr(benches, "address_of", lambda name: Address("127.0.0.1", 7946))
    return Bench(wire="memberlist", members_max=MEMBERS_MAX, **UNPROBED)


@pytest.fixture
def limit(monkeypatch):
    return lambda size: monkeypatch.setattr(exchanges, "UNSENT_MAX", size)


def know(bench, count):
    """Add members with so much metadata that 200 of them need several chunks."""
    versions = bench.member("me").versions
    for number in range(1, count + 1):
        address = Address(f"127.1.0.{number}", 7946)
        claim = alive(f"m{number}", address=address, meta=b"x" * 500, versions=versions)
        bench.receive(address, claim)


def table(bench, count=1):
    peer = record("peer", address=PEER, versions=bench.member("me").versions)
    return (
        SyncOpen("", PEER, joining=False, count=count),
        SyncMembers([peer] * count),
        SyncEnd(count),
    )


def flush(bench, exchange, outputs):
    """Report each chunk as written, for as long as the engine has more."""
    while any(isinstance(output, SendFrame) and output.more for output in outputs):
        outputs = bench.do("exchange_writable", exchange)


def accept(bench, *frames):
    exchange = bench.accept()
    flush(bench, exchange, bench.frames(exchange, *frames))
    return exchange


def connect(bench):
    """Open the stream that the engine has dialled last."""
    exchange = bench.opened()[-1].exchange
    flush(bench, exchange, bench.do("exchange_opened", exchange))
    return exchange


def written(bench, exchange):
    frames = (output for output in bench.outputs if isinstance(output, SendFrame))
    return sum(len(frame.data) for frame in frames if frame.exchange == exchange)


def assert_dropped(bench, exchange):
    """Check that the exchange has ended once, was counted, and holds nothing any longer."""
    assert len(closes(bench, exchange)) == 1
    assert bench.count("exchange_too_long") == 1
    bench.wait(0.1)
    push_pull = bench.engine._components.push_pull
    assert (push_pull.responders, push_pull.held) == (0, 0)


def assert_command_failed(bench):
    (result,) = (output for output in bench.outputs if isinstance(output, Complete))
    assert "the data exceeds the size that a peer accepts" in str(result.error)
    return result.error


# -- accepted streams ------------------------------------------------------------------------------


@pytest.mark.parametrize("members", [0, 200], ids=["one chunk", "several chunks"])
def test_a_reply_may_reach_the_limit_but_not_exceed_it(bench, limit, members):
    know(bench, members)
    accept(bench, *table(bench))
    bench.wait(0.1)  # From now on, the reply lists the peer too.
    size = written(bench, accept(bench, *table(bench)))
    limit(size)
    assert written(bench, accept(bench, *table(bench))) == size
    limit(size - 1)
    exchange = accept(bench, *table(bench))
    assert written(bench, exchange) == 0
    assert_dropped(bench, exchange)


@pytest.mark.parametrize("members", [0, 200], ids=["in its last chunk", "in its first chunk"])
def test_the_peers_table_is_merged_although_the_reply_is_too_long(bench, limit, members):
    know(bench, members)
    limit(0)
    assert_dropped(bench, accept(bench, *table(bench)))
    assert bench.member("peer").address == PEER


@pytest.mark.parametrize(
    "frame",
    [StreamPing(1, "me", "peer"), StreamPing(1, "other", "peer"), MessageOpen("", "me", 2**30)],
    ids=["ack of a ping", "refusal of a ping", "refusal of a message"],
)
def test_a_response_that_is_too_long_is_dropped(bench, limit, frame):
    limit(0)
    exchange = accept(bench, frame)
    assert written(bench, exchange) == 0
    assert_dropped(bench, exchange)


def test_the_refusal_of_garbage_is_dropped_if_it_is_too_long(bench, limit):
    limit(0)
    exchange = bench.accept()
    bench.do("exchange_received", exchange, GARBAGE)
    assert_dropped(bench, exchange)


def test_a_refused_push_pull_releases_its_slot_once(bench, limit):
    know(bench, 1)
    bench.do("leave", token=1)
    limit(0)
    assert_dropped(bench, accept(bench, *table(bench)))


# -- dialled streams -------------------------------------------------------------------------------


def test_a_join_fails_if_its_peek_is_too_long(bench, limit):
    limit(0)
    bench.do("join", PEER, token=1)
    assert_dropped(bench, connect(bench))
    assert_command_failed(bench)


@pytest.mark.parametrize("size", [0, 90_000], ids=["in its first chunk", "in a later chunk"])
def test_a_join_fails_if_its_table_is_too_long(bench, limit, size):
    know(bench, 200)
    bench.do("join", PEER, token=1)
    bench.frames(connect(bench), *table(bench))
    limit(size)
    exchange = connect(bench)
    assert written(bench, exchange) == 0
    assert_dropped(bench, exchange)
    assert_command_failed(bench)


def test_a_push_pull_ends_once_if_its_refusal_of_the_reply_is_too_long(bench, limit):
    know(bench, 1)
    errors = []
    bench.engine._components.push_pull.open(
        PEER, None, joining=False, done=lambda count, error, peer: errors.append(error)
    )
    bench.do("handle_timeout")
    exchange = connect(bench)
    limit(0)
    bench.frames(exchange, *table(bench, MEMBERS_MAX + 1))
    assert_dropped(bench, exchange)
    (error,) = errors
    assert "we refused" in str(error)


@pytest.mark.parametrize("size", [0, 100], ids=["in its header", "in its payload"])
def test_a_reliable_message_that_is_too_long_fails(bench, limit, size):
    know(bench, 1)
    limit(size)
    bench.do("send_reliable", "m1", b"x" * 200, token=1)
    exchange = connect(bench)
    # On this wire, the peer's close would otherwise confirm the message.
    bench.do("exchange_failed", exchange, DialFailure.ENDED)
    assert_dropped(bench, exchange)
    assert isinstance(assert_command_failed(bench), PeerUnreachableError)


def test_a_stream_ping_that_is_too_long_is_no_ack(bench, limit):
    know(bench, 1)
    limit(0)
    evidence = []
    bench.engine._components.streams.ping(bench.member("m1"), 1.0, evidence.append)
    bench.do("handle_timeout")
    assert_dropped(bench, connect(bench))
    assert evidence == [Evidence.STALLED]


def test_the_native_wire_has_no_such_limit(limit):
    limit(0)
    bench = Bench()
    assert written(bench, accept(bench, StreamPing(1, "me", "peer"))) > 0
    assert not bench.count("exchange_too_long")
