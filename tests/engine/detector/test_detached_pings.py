"""Stream pings that outlive their probe, because an intermediary's ack has ended it."""

import pytest

from tests.engine.detecting import (
    assert_idle,
    ping_reqs_of,
    sequence_of,
    start_probe,
    stream_connects,
    stream_fails,
    streams_to,
    watching,
)
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Ack, StreamAck


def ack_indirectly(bench, name="x"):
    """Start a probe of ``name``, and end it with an ack through an intermediary."""
    request = ping_reqs_of(bench, start_probe(bench, name).sequence)[0]
    bench.receive(request.address, Ack(sequence_of(request)))


def is_open(bench, name="x"):
    return bench.engine._components.streams.find(streams_to(bench, name)[-1]) is not None


def test_a_stream_ping_outlives_an_indirect_ack_and_its_own_ack_is_ignored():
    bench = watching("x", "a", "b")
    ack_indirectly(bench)
    assert is_open(bench)
    exchange = stream_connects(bench, "x")
    (ping,) = bench.frames_sent(exchange)
    bench.frames(exchange, StreamAck(ping.sequence))
    assert bench.count("probe_acked_indirectly") == 1
    assert bench.count("probe_acked_by_stream") == 0
    assert_idle(bench)


def test_a_direct_ack_closes_the_stream_ping():
    bench = watching("x", "a", "b")
    bench.receive("x", Ack(start_probe(bench).sequence))
    assert_idle(bench)


@pytest.mark.parametrize("failure", list(DialFailure))
def test_the_failure_of_a_detached_ping_is_no_evidence(failure):
    bench = watching("x", "a", "b")
    ack_indirectly(bench)
    stream_fails(bench, "x", failure)
    assert bench.state("x") is MemberState.ALIVE
    assert_idle(bench)


def test_a_detached_ping_that_hangs_ends_after_three_times_its_timeout():
    bench = watching("x", "a", "b")
    ack_indirectly(bench)
    bench.wait(2.9)
    assert is_open(bench)
    bench.wait(0.2)
    assert bench.state("x") is MemberState.ALIVE
    assert_idle(bench)


def test_only_the_two_newest_detached_pings_stay_open():
    names = ("v", "w", "x", "y", "z")
    bench = watching(*names)
    for name in names:
        ack_indirectly(bench, name)
    assert [name for name in names if is_open(bench, name)] == ["y", "z"]
