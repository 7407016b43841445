"""Application messages in threaded programs: sending does not wait for the member's thread."""

import threading
from contextlib import contextmanager

import pytest

from tests.drivers import driver_of
from trio_gossip import (
    BroadcastRateError,
    Config,
    Lagged,
    LocalProtocolError,
    MessageReceived,
    start_member,
)
from trio_gossip._runtime.messages import posting

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HERE = "127.0.0.1:0"
SOON = 30


@contextmanager
def pair(**settings):
    with (
        start_member("a", HERE, config=Config(name="a", **settings)) as a,
        start_member("b", HERE, join=[a.local.address], config=Config(name="b", **settings)) as b,
    ):
        a.within(SOON).wait_member("b")
        yield a.within(SOON), b.within(SOON)


@contextmanager
def held(cluster):
    """Keep the member's thread busy, and fail if the block had to wait for it."""
    release, results = threading.Event(), []
    cluster._thread.soon(lambda: results.append(release.wait(SOON)))
    try:
        yield release
    finally:
        release.set()
    cluster.statistics()
    assert results == [True]


def payloads(events, count):
    messages = (each for each in events if isinstance(each, MessageReceived))
    return [next(messages).payload for _ in range(count)]


def test_sends_and_rate_errors_do_not_wait_for_the_members_thread():
    settings = {"broadcast_rate": 1, "broadcast_burst": 300, "broadcasts_in_order": True}
    sent = [bytes([number]) * 60_000 for number in range(5)]  # 60 tokens each
    with pair(**settings) as (a, b), b.events() as events:
        with held(a):
            a.send("b", b"datagram")
            for payload in sent:
                a.broadcast(payload)
            with pytest.raises(BroadcastRateError) as refused:
                a.broadcast(sent[0])
        assert 0 < refused.value.retry_after <= 60
        with pytest.raises(BroadcastRateError):
            a.broadcast(sent[0])
        assert a.statistics().engine.counters["broadcast_refused"] == 2
        assert payloads(events, 6) == [b"datagram", *sent]


def test_broadcast_tokens_refill_while_the_members_thread_is_busy():
    config = Config(name="a", broadcast_rate=1e6, broadcast_burst=10)
    with start_member("a", HERE, config=config) as a:
        with held(a):
            for _ in range(50):
                a.broadcast(b"x")
        assert "broadcast_refused" not in a.statistics().engine.counters


def test_invalid_sends_and_broadcasts_raise_in_the_caller():
    with start_member("a", HERE) as a:
        for call, error, text in [
            (lambda: a.broadcast("text"), TypeError, "payload must be bytes"),
            (lambda: a.broadcast(b"", "text"), TypeError, "key must be bytes"),
            (lambda: a.broadcast(b"", name="x"), LocalProtocolError, "have names"),
            (lambda: a.broadcast(bytes(65537)), LocalProtocolError, "over the limit"),
            (lambda: a.send("a", bytes(2000)), LocalProtocolError, "does not fit"),
            (lambda: a.send("nobody", b""), LocalProtocolError, "not an alive or suspect"),
        ]:
            with pytest.raises(error, match=text):
                call()
        a.leave()
        with pytest.raises(LocalProtocolError, match="has left"):
            a.broadcast(b"")
    with pytest.raises(LocalProtocolError, match="has stopped"):
        a.broadcast(b"")


def test_a_caller_waits_when_too_many_messages_are_posted(monkeypatch):
    monkeypatch.setattr(posting, "POSTED_MAX", 2)
    with start_member("a", HERE) as a, a.within(SOON).events() as events:
        with held(a) as release:
            a.send("a", b"0")
            a.send("a", b"1")
            call = a._thread.call
            monkeypatch.setattr(a._thread, "call", lambda *args: (release.set(), call(*args))[1])
            a.send("a", b"2")
            assert release.is_set()
        assert payloads(events, 3) == [b"0", b"1", b"2"]


def test_a_drain_that_overtakes_a_posted_broadcast_flushes_it():
    with pair() as (a, b), b.events() as events:
        with held(a):
            a._thread.soon(driver_of(a).features.draining._start)
            a.broadcast(b"last words")
            left = []
            a._thread.soon(lambda: left.append(driver_of(a).features.draining._ended.is_set()))
        assert left == [False]
        a.close()
        assert payloads(events, 1) == [b"last words"]


def test_a_subscription_that_no_thread_reads_does_not_block_the_others():
    with pair(stream_timeout=2.0) as (a, b), b.events(limit=1) as stalled, b.events() as quick:
        sent = [b"%d" % number for number in range(5)]
        for payload in sent:
            a.send_reliable("b", payload)
        assert payloads(quick, 5) == sent
        assert [next(stalled).payload, next(stalled)] == [b"0", Lagged(4)]


def test_reading_a_fetched_event_makes_room_for_a_waiting_message():
    with pair() as (a, b), b.events(limit=3) as events:
        for number in range(6):
            a.send_reliable("b", b"%d" % number)
            if number == 2:
                assert next(events).payload == b"0"  # fetches all three
        sending = a._thread.start(a._inside.send_reliable, "b", b"6")
        while not driver_of(b).features.subscriptions.is_waited_for:
            b.statistics()
        assert next(events).payload == b"1"
        sending.future.result(SOON)
        assert payloads(events, 5) == [b"2", b"3", b"4", b"5", b"6"]
