"""The states of a survey, and the meaning of a failed join, without I/O."""

import errno

import pytest

from trio_gossip import DialFailure, NameTakenError, PeerUnreachableError
from trio_gossip._model.errors import NameHeldError
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.refusals import is_final, refusal_error
from trio_gossip.codec._beacon import Beacon, Kinship
from trio_gossip.services._finding.place import Setback, setback_of
from trio_gossip.services._finding.survey import SILENT_SECONDS, Phase, Plan, Survey

CLOSED = ConnectionRefusedError(errno.ECONNREFUSED, "refused")
OURS, OTHER = Beacon(Kinship.SAME, True, b"token-01", 5000), Beacon(Kinship.OTHER)


def play(plan, ports, *, is_up=True):
    """Survey a host whose open ports have these beacons, or None. Return the survey and its log."""
    survey, now, log = Survey(plan, lambda _, beacon: beacon == OURS, timeout=10.0), 0.0, []
    while survey.phase is not Phase.DONE:
        to_query, to_connect = survey.advance(now)
        log.append((survey.phase, [*to_query, *to_connect]))
        for port in to_query if is_up else ():
            if ports.get(port):
                survey.on_beacon(port, ports[port], now)
        for port in to_connect if is_up else ():
            survey.on_connect(port, None if port in ports else CLOSED)
        now = now if to_connect and is_up else survey.deadline
    return survey, log, now


def test_a_wanted_response_ends_a_survey_before_the_next_batch():
    survey, log, _ = play(Plan([[1, 2], [3]], connect=[1]), {2: OURS})
    assert (survey.is_found, log) == (True, [(Phase.QUERYING, [1, 2])])


def test_only_ports_without_a_response_are_connected_to():
    survey, log, _ = play(Plan([[1, 2, 3]], connect=[1, 2, 3]), {1: OTHER})
    assert log[1:] == [(Phase.KNOCKING, [2]), (Phase.SCANNING, [3]), (Phase.DONE, [])]
    assert (survey.is_reachable, survey.silent, set(survey.closed)) == (True, [], {2, 3})


def test_a_host_that_is_down_gets_one_connection_attempt_for_the_whole_timeout():
    survey, log, now = play(Plan([[1, 2]], connect=[1, 2]), {1: OURS}, is_up=False)
    assert log[1:] == [(Phase.KNOCKING, [1]), (Phase.DONE, [])]
    assert (survey.is_reachable, now) == (False, pytest.approx(10.01))


def test_a_silent_port_is_queried_again_for_a_limited_time():
    survey, log, now = play(Plan([[1]], connect=[1]), {1: None})
    assert [ports for phase, ports in log if phase is Phase.LISTENING] == [[], [1], [1]]
    assert (survey.silent, now) == ([1], pytest.approx(0.01 + SILENT_SECONDS))


def test_a_survey_of_known_processes_ends_with_the_last_response():
    _, log, _ = play(Plan([[1, 2]], listening=[1, 2]), {1: OTHER, 2: OTHER})
    assert log == [(Phase.QUERYING, [1, 2])]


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
