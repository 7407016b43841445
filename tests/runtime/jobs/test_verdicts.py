"""The exceptions of the check of repeats are narrow, and an old repeat explains no new report."""

import math

import pytest

from tests.runtime.jobs.ledger import Call, JobLedger, Kind, Line, Stop
from tests.runtime.jobs.verdicts import Gap, Verdict

TWO_RUNNERS = "the job 'job' has had two runners; check its effects."


def singleton(member, began, ended):
    return Call("job", Kind.SINGLETON, member, None, began, ended)


def period(member, start):
    return Call("job", Kind.PERIODIC, member, start, start, start + 1, has_succeeded=True)


def migration(member, began, ended, *, has_succeeded=True, delivered=None):
    return Call("job", Kind.ONCE, member, None, began, ended, has_succeeded, delivered=delivered)


def crash(member, at):
    return Stop(at, member, is_crash=True)


def judge(*events):
    ledger = JobLedger()
    ledger.calls = [event for event in events if isinstance(event, Call)]
    ledger.lines = [event for event in events if isinstance(event, Line)]
    ledger.stops = [event for event in events if isinstance(event, Stop)]
    return Verdict(ledger)


OVERLAP = singleton("a", 0, 100), singleton("b", 90, 200)
HANDED_OVER = singleton("a", 0, 100), singleton("b", 90, 100)
PERIODS = period("a", 10), period("b", 10), period("a", 20)
OVERTAKEN = period("a", 10), Call("job", Kind.PERIODIC, "b", 10, 16, 23), period("a", 20)
UNDELIVERED = migration("a", 0, 5, delivered=6), migration("b", 7, 9)
GAPS = {
    "both still run": ([singleton("a", 0, math.inf), singleton("b", 9, math.inf)], Gap.NOT_MET),
    "one still runs": ([singleton("a", 0, 100), singleton("b", 90, math.inf)], None),
    "a crash ends the overlap": ([*OVERLAP, crash("a", 100)], Gap.RUN_LOST),
    "a crash after the overlap": ([*OVERLAP, crash("b", 200)], None),
    "a crash after a success": ([migration("a", 0, 5), migration("b", 7, 9), crash("a", 6)], None),
    "a crash before a success is published": ([*UNDELIVERED, crash("a", 6)], Gap.RUN_LOST),
    "a crash before the next period": ([*PERIODS, crash("c", 15)], Gap.SIDE_BEHIND),
    "a crash after the next period": ([*PERIODS, crash("c", 25)], None),
    "a crash in the next period": ([*PERIODS, crash("a", 20.5)], None),
    "a late runner": (OVERTAKEN, None),
    "a late runner and a crash": ([*OVERTAKEN, crash("a", 20.5)], Gap.NEXT_RUN_LOST),
    "a third runner": ([*HANDED_OVER, singleton("c", 100, 200)], Gap.TAKEN_OVER),
    "a late third runner": ([*HANDED_OVER, singleton("c", 101, 200)], Gap.TAKEN_OVER),
    "a third runner after the winner": ([*OVERLAP, singleton("c", 200, 300)], None),
    "the winner starts again": ([*HANDED_OVER, singleton("b", 100, 200)], None),
    "a recent line": ([*OVERLAP, Line(50, "a", TWO_RUNNERS)], Gap.THROTTLED),
    "an old line": ([*OVERLAP, Line(30, "a", TWO_RUNNERS)], None),
    "a third member's line": ([*OVERLAP, Line(50, "c", TWO_RUNNERS)], None),
}


@pytest.mark.parametrize("case", GAPS)
def test_an_unreported_repeat_is_excused_only_for_a_listed_reason(case):
    events, gap = GAPS[case]
    verdict = judge(*events)
    (repeat,) = verdict.repeats
    assert verdict.gap_of(repeat) is gap
    assert verdict.misses() == ([repeat] if gap is None else [])


def meeting(**times):
    """Return the events of another job, whose two runners each member reports at its time."""
    calls = [Call("other", Kind.SINGLETON, member, None, 0) for member in "ab"]
    text = TWO_RUNNERS.replace("'job'", "'other'")
    return [*calls, *(Line(at, member, text) for member, at in times.items())]


SKIPPED = period("a", 0), period("a", 10), period("b", 10), period("a", 30)
MEETINGS = {
    "as the next period begins": (PERIODS, {"a": 20.3}, Gap.NEXT_ANNOUNCED),
    "as a period begins that nobody runs": (SKIPPED, {"a": 20.3}, Gap.NEXT_ANNOUNCED),
    "just before the next period": (PERIODS, {"a": 19.9, "b": 20.3}, None),
    "long after the next period": (PERIODS, {"a": 21.5}, None),
    "as a later period begins": (SKIPPED, {"a": 30.3}, None),
    "as the next period begins, during a late run": (OVERTAKEN, {"a": 20.3}, None),
    "as a late run ends": (OVERTAKEN, {"a": 22.8, "b": 23.1}, Gap.ENDED_UNAWARE),
    "in time for the late runner": (OVERTAKEN, {"a": 22.8, "b": 22.9}, None),
    "long before a late run ends": (OVERTAKEN, {"a": 21.5, "b": 23.1}, None),
    "after a late run": (OVERTAKEN, {"a": 23.1, "b": 23.2}, None),
    "as a run ends that is not behind": (PERIODS, {"a": 10.8, "b": 11.1}, None),
}


@pytest.mark.parametrize("case", MEETINGS)
def test_a_period_is_excused_only_if_the_sides_meet_as_its_proof_goes(case):
    calls, times, gap = MEETINGS[case]
    verdict = judge(*calls, *meeting(**times))
    (repeat,) = [repeat for repeat in verdict.repeats if repeat.first.key == "job"]
    assert verdict.gap_of(repeat) is gap
    assert verdict.misses() == ([repeat] if gap is None else [])


@pytest.mark.parametrize(
    ("apart_us", "met", "gap"), [(0, 15, Gap.SAME_START), (1, 15, None), (0, 10.5, None)]
)
def test_only_finished_runs_with_the_same_start_may_look_like_one(apart_us, met, gap):
    first, second = period("a", 10), period("b", 10)
    first.began_wall_us = 10_000_000
    second.began_wall_us = first.began_wall_us + apart_us
    verdict = judge(first, second, period("a", 20), *meeting(a=met))
    (repeat,) = [repeat for repeat in verdict.repeats if repeat.first.key == "job"]
    assert verdict.gap_of(repeat) is gap
    assert verdict.misses() == ([repeat] if gap is None else [])


@pytest.mark.parametrize(("at", "is_true"), [(80, False), (100, True), (300, False)])
def test_two_runners_may_be_reported_only_while_one_of_them_runs(at, is_true):
    verdict = judge(*OVERLAP, Line(at, "a", TWO_RUNNERS))
    assert bool(verdict.true_repeat_reports()) == is_true
    assert bool(verdict.false_reports()) != is_true


@pytest.mark.parametrize(("at", "is_true"), [(21, True), (23, False)])
def test_a_once_only_run_may_report_its_rival_until_its_writes_are_delivered(at, is_true):
    calls = migration("a", 0, 20, delivered=22), migration("b", 7, 9)
    verdict = judge(*calls, Line(at, "a", TWO_RUNNERS))
    assert bool(verdict.false_reports()) != is_true


def test_a_retry_is_no_repeat():
    calls = migration("a", 0, 5, has_succeeded=False), migration("b", 7, 9)
    verdict = judge(*calls, Line(8, "b", TWO_RUNNERS))
    assert verdict.repeats == []
    assert verdict.false_reports()
