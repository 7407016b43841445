"""Which packets the surveys of a place send, and how long they wait for responses."""

import pytest

from tests.clocks import START
from tests.services.finding.table import (
    CLOSED,
    FIRST,
    SECOND,
    SIGNPOST,
    beacon_of,
)
from trio_gossip.services._finding.ports import FRUGAL_SECONDS, Prober
from trio_gossip.services._finding.survey import SILENT_SECONDS, Survey, SurveyPhase, SurveyPlan

JOIN_SECONDS = 10.0
FAR_RUNG = Prober(None).ports[128]


def packets_of(prober, plan, *, is_up=True, responding=()):
    """Survey a host whose ports are all closed, except the responding ones."""
    survey = Survey(plan, lambda *_: False)
    packets = []
    now = START
    while survey.phase is not SurveyPhase.DONE:
        probes = survey.advance(now)
        for port in probes.query:
            packets.append(("query", port))
            if port in responding:
                survey.on_beacon(port, beacon_of("a"), now)
        for port in probes.connect:
            packets.append(("connect", port))
            if is_up:
                survey.on_connect(port, CLOSED)
        now = max(now, survey.deadline)
    prober.record(survey)
    return packets


def join(prober, *, is_up=True):
    return packets_of(prober, prober.plan([], [SIGNPOST], START, JOIN_SECONDS), is_up=is_up)


def run_round(prober, now=START + 1.0, *, is_up=True):
    return packets_of(prober, prober.plan([], [SIGNPOST], now, None), is_up=is_up)


def test_the_rounds_send_an_empty_host_one_packet_each_at_first_and_sweep_it_later():
    prober = Prober(None)
    join(prober)
    assert [len(run_round(prober)) for _ in range(3)] == [1, 1, 1]
    assert len(run_round(prober, START + FRUGAL_SECONDS)) > 10


def test_a_second_join_searches_as_thoroughly_as_the_first():
    prober = Prober(None)
    first = join(prober)
    assert ("query", FAR_RUNG) in first
    assert join(prober) == first


def test_a_host_that_comes_back_is_searched_on_its_far_ports_at_once():
    prober = Prober(None)
    join(prober, is_up=False)
    assert ("query", FAR_RUNG) in run_round(prober)


def test_a_host_that_is_down_is_polled_over_each_protocol_in_turn():
    prober = Prober(None)
    join(prober, is_up=False)
    assert run_round(prober, is_up=False) == [("connect", FIRST)]
    assert run_round(prober, is_up=False) == [("query", FIRST)]


def test_a_firewall_before_the_signpost_does_not_cause_another_scan():
    prober = Prober(None)
    join(prober)
    run_round(prober)
    assert run_round(prober, is_up=False) == [("connect", SIGNPOST)]
    assert run_round(prober) == [("connect", FIRST)]


def test_a_seed_with_a_port_is_probed_only_there_and_a_routine_round_only_queries_it():
    prober = Prober(SECOND)
    assert join(prober) == [("query", SECOND), ("connect", SECOND)]
    assert run_round(prober) == [("query", SECOND)]


@pytest.mark.parametrize(
    ("timeout", "taken", "is_read"),
    [(JOIN_SECONDS, [], False), (JOIN_SECONDS, [FIRST], True), (None, [], True)],
)
def test_only_a_join_that_finds_its_own_host_empty_skips_the_signpost(timeout, taken, is_read):
    prober = Prober(None)
    plan = prober.plan_nearby([], [SIGNPOST], lambda port: port in taken, timeout)
    assert (("connect", SIGNPOST) in packets_of(prober, plan)) is is_read


def test_a_round_of_the_own_host_reads_the_signpost_although_all_tested_ports_respond():
    prober = Prober(None)
    plan = prober.plan_nearby([], [SIGNPOST], lambda port: port == FIRST, None)
    assert packets_of(prober, plan, responding=[FIRST]) == [("query", FIRST), ("connect", SIGNPOST)]


def test_a_dropped_wave_does_not_lengthen_the_wait_for_the_next():
    survey = Survey(SurveyPlan(waves=[[1], [2]], connect_ports={1, 2}), lambda *_: False)
    survey.advance(START)
    wait = survey.deadline - START
    assert survey.advance(START + wait).connect == [2]
    assert survey.deadline - START == pytest.approx(2 * wait)


@pytest.mark.parametrize(("timeout", "waits"), [(None, True), (JOIN_SECONDS, False)])
def test_a_round_waits_for_a_late_beacon_but_a_join_does_not(timeout, waits):
    survey = Survey(Prober(FIRST).plan([FIRST], [], START, timeout), lambda *_: False)
    now = START
    while survey.phase is not SurveyPhase.DONE:
        for port in survey.advance(now).connect:
            survey.on_connect(port, CLOSED)
        now = max(now, survey.deadline)
    assert (now > START + SILENT_SECONDS) is waits
