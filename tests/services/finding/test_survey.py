"""The states of a survey, and the meaning of a failed join, without I/O."""

import errno

import pytest

from tests.clocks import START
from trio_gossip import DialFailure, NameTakenError, PeerUnreachableError
from trio_gossip._model.errors import NameHeldError
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.refusals import is_final, refusal_error
from trio_gossip.codec._beacon import Beacon, Kinship
from trio_gossip.services._finding.place import Setback, setback_of
from trio_gossip.services._finding.survey import SILENT_SECONDS, Survey, SurveyPhase, SurveyPlan

CLOSED = ConnectionRefusedError(errno.ECONNREFUSED, "refused")
OURS, OTHER = Beacon(Kinship.SAME, True, b"token-01", 5000), Beacon(Kinship.OTHER)


PORTS, SIGNPOST = list(range(1, 20)), 99
WAVES = {"waves": [[SIGNPOST], [2, 3]], "connect_ports": {2, SIGNPOST}, "signposts": [SIGNPOST]}
PLAN = SurveyPlan(10.0, [[1]], 1, **WAVES, member_ports=PORTS, is_thorough=True)


def play(plan, ports, *, is_up=True):
    """Survey a host whose open ports have a beacon, a signpost's number, or None for silence."""
    survey, now, log = Survey(plan, lambda _, beacon: beacon == OURS), START, []
    while survey.phase is not SurveyPhase.DONE:
        to_query, to_connect = survey.advance(now)
        log.append((survey.phase, [*to_query, *to_connect]))
        for port in to_query if is_up else ():
            if ports.get(port):
                survey.on_beacon(port, ports[port], now)
        for port in to_connect if is_up else ():
            survey.on_connect(port, None if port in ports else CLOSED)
            if port == SIGNPOST and ports.get(port):
                survey.on_signpost(port, ports[port])
        now = now if to_connect and is_up else max(now, survey.deadline)
    return survey, [(phase, ports) for phase, ports in log if ports], now - START


def test_a_member_on_the_first_port_takes_one_packet():
    survey, log, _ = play(PLAN, {1: OURS})
    assert (survey.is_found, log) == (True, [(SurveyPhase.QUERYING, [1])])


def test_a_signpost_leads_to_a_member_before_any_other_port_is_probed():
    survey, log, _ = play(PLAN, {1: OTHER, 17: OURS, SIGNPOST: 17})
    assert (survey.is_found, [ports for _, ports in log]) == (True, [[1], [SIGNPOST], [17]])


def test_an_empty_host_gets_each_wave_once():
    survey, log, _ = play(PLAN, {})
    assert log[1:] == [
        (SurveyPhase.KNOCKING, [1]),
        (SurveyPhase.SCANNING, [SIGNPOST]),
        (SurveyPhase.SCANNING, [3, 2]),
    ]
    assert (survey.is_reachable, survey.silent, survey.has_read_signposts) == (True, [], True)


def test_the_ports_beyond_those_in_use_are_probed_until_they_are_free():
    survey, _, _ = play(PLAN, dict.fromkeys(range(1, 11), OTHER) | {11: OURS})
    assert survey.is_found


def test_a_host_that_is_down_gets_one_connection_attempt_for_the_whole_timeout():
    survey, log, now = play(PLAN, {1: OURS}, is_up=False)
    assert log[1:] == [(SurveyPhase.KNOCKING, [1])]
    assert (survey.is_reachable, now) == (False, pytest.approx(10.01))


def test_a_silent_port_is_queried_again_for_a_limited_time():
    survey, log, now = play(PLAN, {1: None})
    assert [ports for phase, ports in log if phase is SurveyPhase.LISTENING] == [[1], [1]]
    assert survey.silent == [1]
    assert SILENT_SECONDS < now < 1.0


def test_a_silent_signpost_is_waited_for_and_all_ports_are_probed():
    survey, log, now = play(PLAN, {SIGNPOST: None})
    assert {port for _, ports in log for port in ports} == {*PORTS, SIGNPOST}
    assert (survey.has_silent_signpost, now) == (True, 10.0)


def test_a_survey_of_known_processes_ends_with_the_last_response():
    plan = PLAN._replace(batches=[[1, 2]], knock=None, known_open=[1, 2])
    assert play(plan, {1: OTHER, 2: OTHER})[1] == [(SurveyPhase.QUERYING, [1, 2])]


def test_a_late_last_response_does_not_leave_a_signpost_half_read():
    plan = PLAN._replace(knock=None, known_open=[1])
    survey = Survey(plan, lambda *_: False)
    survey.advance(START)
    now = survey.deadline
    assert survey.advance(now).connect == [SIGNPOST]
    survey.on_connect(SIGNPOST, None)
    survey.on_beacon(1, OTHER, now)
    assert survey.phase is SurveyPhase.SCANNING

    survey.on_signpost(SIGNPOST, 2)
    assert survey.advance(now).query == [2]
    survey.on_beacon(2, OURS, now)
    assert survey.phase is SurveyPhase.DONE
    assert not survey.has_silent_signpost


def unreachable(failure):
    error = PeerUnreachableError("(leaving) to another one")  # the words decide nothing
    error.failure = failure
    return error


def refusal(reason, text=""):
    return refusal_error("", reason, text)


@pytest.mark.parametrize(
    ("error", "setback", "final"),
    [
        (refusal(RefusalReason.BUSY), Setback.BUSY, False),
        (refusal(RefusalReason.LEAVING), Setback.PASSING, False),
        (refusal(RefusalReason.NOT_ADMITTED, "a does not admit (leaving)"), Setback.REJECTED, True),
        (
            refusal(
                RefusalReason.NOT_ADMITTED, "a belongs to the cluster 'x', and b to another one"
            ),
            Setback.OTHER_CLUSTER,
            True,
        ),
        (refusal(200), Setback.REJECTED, True),
        (NameTakenError(), Setback.REJECTED, True),
        (NameHeldError(), Setback.PASSING, False),
        (unreachable(DialFailure.HANDSHAKE), Setback.REJECTED, False),
        (unreachable(DialFailure.REFUSED), Setback.PASSING, False),
    ],
)
def test_the_meaning_of_a_failed_join(error, setback, final):
    assert (setback_of(error), is_final(error)) == (setback, final)


@pytest.mark.parametrize(
    ("text", "reason"),
    [("you have exceeded the rate limit for state requests", "too often"), ("what?", "malformed")],
)
def test_a_released_members_rate_limit_is_told_from_an_unknown_request(text, reason):
    assert refusal(RefusalReason.MALFORMED, text).reason == reason
