"""Each proof that a job has had two runners, and the harmless cases that resemble it."""

from unittest.mock import Mock

import pytest

from tests.services.jobs.duties import Caller
from trio_gossip.services._jobs.job import Job, JobSpec
from trio_gossip.services._jobs.listener import BoardListener
from trio_gossip.services._jobs.once import OnceDuty
from trio_gossip.services._jobs.record import (
    NO_RECORD,
    JobRecord,
    Mark,
    PeriodStage,
    Result,
    RunOutcome,
    Start,
)
from trio_gossip.services._jobs.repeats import Repeat, Repeats, RunWatch, compare_copies
from trio_gossip.services._jobs.singleton import SingletonDuty
from trio_gossip.services._jobs.wire import CLAIMS, DONE, NO_PERIOD, OFFERS, RUNS, Row

ONCE = JobSpec("job", is_once=True)
SINGLETON = JobSpec("job")
PERIODIC = JobSpec("job", schedule=Mock())
RUNNER = Row(OFFERS | CLAIMS | RUNS, 99, NO_PERIOD)


def attempt(serial, outcome=RunOutcome.SUCCEEDED, duration=1):
    """Return the record of a once-only job after a run."""
    return JobRecord(
        is_done=outcome is RunOutcome.SUCCEEDED,
        start=Start(serial, serial),
        result=Result(serial, duration, outcome),
    )


def period_run(serial, **fields):
    """Return the record of a periodic job after a run."""
    mark = Mark(period=1000, serial=serial, stage=PeriodStage.ENDED, origin=serial)
    return attempt(serial)._replace(is_done=False, mark=mark._replace(**fields))


COPIES = {
    "two successes": (attempt(10), attempt(20), Repeat.TWO_SUCCESSES),
    "two successes with one serial": (attempt(10), attempt(10, duration=2), Repeat.TWO_SUCCESSES),
    "one success": (attempt(10), attempt(10)._replace(token=30), None),
    "a retry": (attempt(10, RunOutcome.RAISED), attempt(20), None),
    "a success without its start": (attempt(10), attempt(10)._replace(start=Start(20, 20)), None),
    "a forgotten job": (attempt(10), attempt(20)._replace(forgotten=15), None),
    "a singleton's returns": (attempt(10)._replace(is_done=False), attempt(20), None),
    "a schedule under a once-only key": (attempt(10), period_run(20)._replace(is_done=True), None),
    "two runs of a period": (period_run(10), period_run(20), Repeat.PERIOD_TWICE),
    "two runs with one serial": (
        period_run(10),
        period_run(10)._replace(start=Start(10, 11)),
        Repeat.PERIOD_TWICE,
    ),
    "one run": (period_run(10), period_run(10)._replace(token=30), None),
    "two periods": (period_run(10), period_run(20, period=2000), None),
    "an announcement": (period_run(10), period_run(20)._replace(start=Start(5, 5)), None),
    "a set-back": (period_run(10), period_run(20)._replace(epoch=15), None),
    "a run by hand": (period_run(10), period_run(20, origin=10), None),
    "a contested period": (
        period_run(10),
        period_run(20, origin=10, is_contested=True),
        Repeat.PERIOD_TWICE,
    ),
    "a repeat of a run that has ended": (
        period_run(10),
        period_run(20, origin=10, crashes=1),
        Repeat.PERIOD_TWICE,
    ),
    "a repeat of an interrupted run": (
        period_run(10, stage=PeriodStage.INTERRUPTED),
        period_run(20, origin=10, crashes=1),
        None,
    ),
    "a run by hand after a repeat": (period_run(10, crashes=1), period_run(20, origin=10), None),
}


@pytest.mark.parametrize("case", COPIES)
def test_two_copies_prove_the_same_in_either_order(case):
    one, other, repeat = COPIES[case]
    assert compare_copies(one, other) is repeat
    assert compare_copies(other, one) is repeat


def watch_run(spec, known=NO_RECORD):
    """Return the watch of a run with the serial 20."""
    return RunWatch(Job(spec.name, (0, 0), spec, 0.0), 20, known, lambda: True)


@pytest.mark.parametrize(
    ("spec", "is_proof"), [(SINGLETON, True), (ONCE, False), (PERIODIC, False)]
)
def test_only_for_a_singleton_is_a_second_runner_a_second_run(spec, is_proof):
    assert watch_run(spec).check_entry(RUNNER) == is_proof


def test_a_claim_is_no_second_runner():
    assert not watch_run(SINGLETON).check_entry(Row(OFFERS | CLAIMS, 99, NO_PERIOD))


@pytest.mark.parametrize(
    ("spec", "record", "has_met_rival", "is_proof"),
    [
        (SINGLETON, JobRecord(start=Start(30, 30)), False, True),
        (SINGLETON, JobRecord(start=Start(10, 10)), False, False),
        (ONCE, JobRecord(start=Start(30, 30)), False, True),
        (ONCE, attempt(10), False, True),
        (ONCE, attempt(10, RunOutcome.RAISED), True, False),
        (ONCE, attempt(10, RunOutcome.INTERRUPTED), True, True),
        (ONCE, attempt(10, RunOutcome.INTERRUPTED), False, False),
        (ONCE, attempt(10, RunOutcome.INTERRUPTED, duration=0), True, False),
        (PERIODIC, period_run(30), False, True),
        (PERIODIC, period_run(10, is_contested=True), False, True),
        (PERIODIC, period_run(10), True, True),
        (PERIODIC, period_run(10), False, False),
        (PERIODIC, period_run(10, origin=15, is_contested=True), True, False),
    ],
)
def test_a_record_shows_a_second_run_beside_the_local_one(spec, record, has_met_rival, is_proof):
    watch = watch_run(spec)
    if has_met_rival:
        watch.check_entry(RUNNER)
    assert watch.check_record(record) == is_proof


@pytest.mark.parametrize(
    ("our_stage", "their_start", "their_period", "is_proof"),
    [
        pytest.param(PeriodStage.BEGUN, 10, 30, True, id="our period"),
        pytest.param(PeriodStage.BEGUN, 9, 30, False, id="an earlier period"),
        pytest.param(PeriodStage.BEGUN, 10, 10, False, id="an attempt that ours repeats"),
        pytest.param(PeriodStage.ENDED, 10, 30, False, id="beside a run by hand"),
    ],
)
def test_a_late_run_finds_that_a_rival_has_run_its_period_and_begun_the_next(
    our_stage, their_start, their_period, is_proof
):
    ours = Mark(period=10, serial=20, stage=our_stage, origin=10)
    theirs = Mark(period=their_period, serial=30, stage=PeriodStage.BEGUN, origin=their_period)
    watch = watch_run(PERIODIC, JobRecord(mark=ours))
    record = JobRecord(start=Start(their_start, their_start), mark=theirs)
    assert watch.check_record(record) == is_proof


@pytest.mark.parametrize(
    ("spec", "known"),
    [
        (ONCE, attempt(10, RunOutcome.INTERRUPTED)),
        (PERIODIC, period_run(10)),
        (ONCE, attempt(20, RunOutcome.NONE)),
    ],
)
def test_what_was_known_before_a_run_proves_nothing(spec, known):
    watch = watch_run(spec, known)
    watch.check_entry(RUNNER)
    assert not watch.check_record(known._replace(token=30))


class Reporting(Caller, BoardListener):
    """A runner that applies the rules to what its board learns."""

    def __init__(self, kind, spec):
        self.reports = []
        super().__init__(kind, spec)

    def add(self, name):
        if name == "a":
            super().add(name, listener=self)
            report = self.reports.append
            self.repeats = Repeats(self.boards[name], lambda _name, repeat, _: report(repeat))
        else:
            super().add(name)

    def copy_arrived(self, name, held, copy):
        self.repeats.check_copy(name, held, copy)

    def record_changed(self, name, record):
        self.repeats.check_record(name, record)

    def begin(self, *, has_started=True):
        self.run(self.wall)
        self.repeats.begin_run(self.duty.job, self.duty.serial, lambda: has_started)

    def hear_of_later_start(self):
        self.hear(start=Start(self.board.next_serial(), 1))


@pytest.mark.parametrize("has_started", [True, False])
def test_a_run_is_reported_once_and_only_if_its_function_was_called(has_started):
    member = Reporting(OnceDuty, ONCE)
    member.begin(has_started=has_started)
    member.hear_of_later_start()
    member.hear_of_later_start()
    assert member.reports == ([Repeat.TWO_RUNNERS] if has_started else [])


def test_a_start_after_the_local_run_is_no_repeat():
    member = Reporting(OnceDuty, ONCE)
    member.begin()
    member.repeats.end_run(member.duty.job)
    member.hear_of_later_start()
    assert member.reports == []


@pytest.mark.parametrize(
    ("kind", "spec", "peers_flags", "is_reported"),
    [
        (OnceDuty, ONCE, OFFERS, True),
        (OnceDuty, ONCE, CLAIMS | RUNS, True),
        (OnceDuty, ONCE, OFFERS | DONE, False),
        (SingletonDuty, SINGLETON, OFFERS, False),
    ],
)
def test_a_singleton_under_a_once_only_key_may_return_again(kind, spec, peers_flags, is_reported):
    member = Reporting(kind, spec)
    member.boards["agent"].tables.write(spec.name, Row(peers_flags, 0, NO_PERIOD))
    member.exchange(2)
    member.hear(**attempt(10)._asdict())
    member.hear(**attempt(20)._asdict())
    assert member.reports == ([Repeat.TWO_SUCCESSES] if is_reported else [])
