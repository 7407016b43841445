"""How long a survey waits for a wave, and which ports the surveys of a host get to."""

import errno

import pytest

from tests.clocks import START
from trio_gossip._model.seeds import NEAR_PORTS, member_ports
from trio_gossip.services._finding.ports import Prober
from trio_gossip.services._finding.survey import Survey, SurveyPlan

CLOSED = ConnectionRefusedError(errno.ECONNREFUSED, "refused")
SIGNPOST = 99


def wait_for_a_dropped_wave(knock_seconds):
    survey = Survey(SurveyPlan(10.0, knock=1, waves=[[2]], connect_ports={2}), lambda *_: False)
    assert survey.advance(START).connect == [1]
    survey.on_connect(1, CLOSED)
    assert survey.advance(START + knock_seconds).connect == [2]
    return survey.deadline - START - knock_seconds


def test_a_wave_waits_for_a_distant_host():
    assert wait_for_a_dropped_wave(knock_seconds=0.8) > 0.8


def test_a_knock_that_the_kernel_had_to_repeat_does_not_slow_down_the_waves():
    assert wait_for_a_dropped_wave(knock_seconds=7.0) < 1.5


@pytest.mark.parametrize(("named", "queried"), [(2, [2]), (21331, [])])
def test_a_signpost_leads_only_to_a_port_that_a_member_may_have(named, queried):
    ports = {"connect_ports": {SIGNPOST}, "signposts": [SIGNPOST], "member_ports": [1, 2]}
    survey = Survey(SurveyPlan(10.0, waves=[[SIGNPOST]], **ports), lambda *_: False)
    survey.advance(START)
    survey.on_connect(SIGNPOST, None)
    survey.on_signpost(SIGNPOST, named)  # 21331 is the "SS" of another program's greeting
    assert list(survey.advance(START).query) == queried
    assert survey.silent == queried


@pytest.mark.parametrize(("rounds", "count"), [(4, NEAR_PORTS), (42, len(member_ports()))])
def test_the_rounds_reach_the_near_ports_soon_and_all_ports_in_the_end(rounds, count):
    prober = Prober(None)
    tested = set()
    for _ in range(rounds):
        tested.update(prober.plan_nearby([], [], lambda _: False, None).known_closed)
    assert tested >= set(member_ports()[:count])
