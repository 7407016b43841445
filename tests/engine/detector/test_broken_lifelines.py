"""Which ends of a lifeline start a probe or count as evidence, and how lifelines pace probes."""

import pytest

from tests.engine.bench import Bench, address_of
from tests.engine.detecting import (
    CALM,
    SILENT,
    STALLED,
    stream_connects,
    suspect_publicly,
    worsen_health,
)
from tests.engine.detector.holding import (
    accept_stream,
    break_lifeline,
    break_nearest,
    held,
    hold_all,
    lines,
)
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec.messages import IndirectPing, LineOpen, Nack, Ping
from trio_gossip.engine._detector import lifelines
from trio_gossip.engine._detector.scheduler import CLOSED_PORTS_PER_SECOND, CLOSED_SECONDS

OTHERS = tuple("abcd")


def break_inbound(bench, failure):
    """Accept a lifeline from a member to which the bench has none, break it, and name the peer."""
    name = next(name for name in OTHERS if name not in lines(bench))
    exchange, _ = accept_stream(bench, LineOpen(name, "me"), name)
    bench.answering.discard(address_of(name))
    bench.do("exchange_failed", exchange, failure)
    return name


def ask_to_probe(bench, name):
    """Make the bench an intermediary for a probe of ``name``."""
    requester = next(other for other in OTHERS if other != name)
    bench.receive(requester, IndirectPing(7, name, address_of(name), requester, 400))


def evidence_reported(bench):
    bench.wait(0.4)
    [nack] = bench.messages(Nack)
    return nack.evidence


# -- what starts a probe -------------------------------------------------------------------------


def test_a_lifeline_that_a_firewall_never_lets_through_starts_no_probe():
    bench = Bench(watches=True, **CALM)
    bench.know(*OTHERS)
    bench.answer(*OTHERS)
    bench.wait(3.0)
    bench.do("exchange_failed", bench.opened()[0].exchange, DialFailure.TIMED_OUT)
    bench.wait(0.1)
    assert not bench.messages(IndirectPing)


def test_a_lifeline_that_ends_with_an_unspecific_error_starts_no_probe():
    bench = held(*OTHERS)
    break_nearest(bench, DialFailure.OTHER)
    assert not bench.messages(IndirectPing)


def test_a_reset_is_followed_up_only_by_the_member_that_dialled_the_lifeline():
    bench = held(*OTHERS)
    break_inbound(bench, DialFailure.RESET)
    bench.wait(0.001)
    assert not bench.messages(IndirectPing)
    name = break_nearest(bench, DialFailure.RESET)
    assert {request.target for request in bench.messages(IndirectPing)} == {name}


def test_repeated_icmp_errors_neither_delay_a_probe_nor_crowd_out_another():
    bench = held(*OTHERS)
    bench.answering.clear()
    repeats = int(CLOSED_PORTS_PER_SECOND)
    for _ in range(repeats):
        bench.do("packet_refused", address_of("a"))
    bench.do("packet_refused", address_of("b"))
    bench.wait(CLOSED_SECONDS)
    assert {request.target for request in bench.messages(IndirectPing)} == {"a", "b"}


# -- what counts as evidence of a crash ----------------------------------------------------------


def test_a_closed_inbound_lifeline_does_not_turn_silence_into_a_crash():
    bench = held(*OTHERS)
    ask_to_probe(bench, break_inbound(bench, DialFailure.ENDED))
    assert evidence_reported(bench) == SILENT


def test_a_reset_lifeline_does_not_turn_silence_into_a_crash():
    bench = held(*OTHERS)
    ask_to_probe(bench, break_nearest(bench, DialFailure.RESET))
    assert evidence_reported(bench) == SILENT


def test_a_member_that_still_accepts_streams_is_stalled_although_its_lifeline_closed():
    bench = held(*OTHERS)
    name = break_nearest(bench)
    ask_to_probe(bench, name)
    stream_connects(bench, name)
    assert evidence_reported(bench) == STALLED


# -- pacing --------------------------------------------------------------------------------------


def test_a_lifeline_that_was_stable_is_reconnected_without_its_earlier_backoff(monkeypatch):
    monkeypatch.setattr(lifelines, "PAUSE_MAX", 16.0)
    bench = held("a")
    for pause in (2.0, 4.0):
        break_lifeline(bench, "a", DialFailure.OTHER)
        bench.wait(pause + 2.0)
        hold_all(bench)
    bench.wait(lifelines.PAUSE_MAX + 1.0)
    break_lifeline(bench, "a", DialFailure.OTHER)
    bench.wait(lifelines.PAUSE_MIN + 2.0)
    assert bench.opened()


def suspect_a_member_without_a_lifeline(bench):
    suspect = next(name for name in OTHERS if name not in lines(bench))
    suspect_publicly(bench, suspect, next(iter(lines(bench))))


@pytest.mark.parametrize("trouble", [worsen_health, suspect_a_member_without_a_lifeline])
def test_lifelines_do_not_slow_the_probes_while_there_is_trouble(trouble):
    bench = held(*OTHERS)
    trouble(bench)
    bench.clear()
    bench.wait_for(Ping)
    assert len(bench.messages(Ping)) == 2, "both the ring and the scan must probe"
