"""The status of a job, from planted entries and records. The time is 100."""

from types import SimpleNamespace

import pytest

from tests.services.jobs.boards import Boards
from trio_gossip._runtime.jobs.status import OVERDUE_SECONDS, status_of
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import (
    JobRecord,
    Mark,
    PeriodStage,
    Result,
    RunOutcome,
    Start,
)
from trio_gossip.services._jobs.schedule import Every
from trio_gossip.services._jobs.wire import CLAIMS, DONE, OFFERS, PRESENT, RUNS, Row

SECOND = 10**6
NAME = JobSpec("job").name
RUNNING = PRESENT | OFFERS | CLAIMS | RUNS
FAILURE = Result(7, SECOND, RunOutcome.RAISED, 1, "KeyError", 90 * SECOND, "'id'")
MINUTE = Every(60 * SECOND)


def status(flags=0, token=5, own=None, **fields):
    """Return what "a" knows of a job that has an entry on "b", a record, and a local call."""
    world = Boards("a", "b")
    board = world.boards["a"]
    if flags:
        world.boards["b"].tables.fence = token
        world.boards["b"].tables.write(NAME, Row(flags, token))
        world.exchange(3)
    world.wall = 100
    board.tables.learn(NAME, JobRecord(**fields))
    if own is not None:
        board.offer(own, world.now)
    return status_of(board, SimpleNamespace(name="a"), NAME)


def due_at(seconds, stage=PeriodStage.ENDED, **fields):
    return Mark(60 * SECOND, 7, stage, 7, due=round(seconds * SECOND), **fields)


@pytest.mark.parametrize(
    ("flags", "runners", "is_done"),
    [(RUNNING, {"b": 5}, False), (PRESENT | OFFERS, {}, False), (RUNNING | DONE, {}, True)],
)
def test_only_a_member_whose_function_may_be_at_work_is_a_runner(flags, runners, is_done):
    found = status(flags)
    assert (found.runners, found.is_done) == (runners, is_done)


def test_a_finished_job_is_not_done_while_it_has_a_runner():
    assert not status(RUNNING, is_done=True).is_done


def test_a_job_is_wanted_if_any_member_has_a_call():
    assert status(PRESENT).is_wanted
    assert status(own=JobSpec("job")).is_wanted
    assert not status().is_wanted


def test_what_a_record_does_not_know_is_none():
    found = status()
    times = found.last_start, found.last_duration, found.last_success
    assert (*times, found.last_error, found.last_message) == (None,) * 5
    assert not found.is_idle


def test_a_failure_is_shown_beside_the_last_success():
    found = status(start=Start(7, 90 * SECOND), result=FAILURE, success=Start(6, 80 * SECOND))
    assert (found.last_start, found.last_duration, found.last_success) == (90, 1, 80)
    assert (found.last_outcome, found.last_error, found.last_message) == (
        "raised",
        "KeyError",
        "'id'",
    )


def test_an_attempt_that_had_not_heard_of_a_success_does_not_make_the_job_fail():
    found = status(is_done=True, result=FAILURE)
    assert (found.last_outcome, found.failures) == ("succeeded", 0)


def test_a_finished_job_keeps_the_duration_of_its_success():
    assert status(is_done=True, result=Result(7, SECOND, RunOutcome.SUCCEEDED)).last_duration == 1


@pytest.mark.parametrize("reuse", [{"flags": PRESENT | OFFERS}, {"mark": due_at(120)}])
def test_the_key_of_a_finished_job_shows_the_failures_of_another_kind_of_job(reuse):
    assert status(is_done=True, result=FAILURE, **reuse).last_outcome == "raised"


def test_the_key_of_a_periodic_job_is_not_due_once_it_has_run_as_another_kind():
    assert status(mark=due_at(70), start=Start(8, 90 * SECOND)).next_due is None


@pytest.mark.parametrize(
    ("token", "result", "is_idle"),
    [(5, Result(), False), (5, FAILURE, True), (8, Result(), True)],
    ids=["at work", "ended", "lost with an earlier runner"],
)
def test_a_periodic_job_is_idle_unless_its_current_runner_is_at_work(token, result, is_idle):
    found = status(RUNNING, token, mark=due_at(120, PeriodStage.BEGUN), result=result)
    assert found.is_idle == is_idle


def test_a_period_is_overdue_only_after_a_margin():
    assert status(mark=due_at(100 - OVERDUE_SECONDS)).overdue_seconds == 0
    assert status(mark=due_at(70)).overdue_seconds == 30


@pytest.mark.parametrize(
    ("runners", "words"),
    [
        ({}, "Every minute"),
        ({"schedule": MINUTE.id}, "Every minute"),
        ({"schedule": 1}, None),
        ({"schedule": 1, "text": str(SECOND)}, "Every second"),
    ],
)
def test_the_local_schedule_is_shown_unless_the_runner_has_another(runners, words):
    own = JobSpec("job", schedule=MINUTE)
    assert status(own=own, mark=due_at(120, **runners)).schedule == words


@pytest.mark.parametrize(
    ("since", "mark", "seconds"),
    [(90, due_at(120), 10), (0, due_at(120), 20), (0, Mark(), 0)],
    ids=["recorded", "periodic, short record", "singleton, short record"],
)
def test_without_a_recorded_time_a_periodic_job_fails_since_its_last_success(since, mark, seconds):
    result = FAILURE._replace(since=since * SECOND)
    found = status(result=result, mark=mark, success=Start(6, 80 * SECOND))
    assert found.unsuccessful_seconds == seconds
