"""The proofs that a job has had two runners. They only report, and change no decision.

A member finds a proof in one of two ways:

* **Two copies of a record** show different successes of a once-only job, or different runs of one
  period: :func:`compare_copies`.
* **During a local run,** the record or a peer's entry shows another run: :class:`RunWatch`.

A retry, a run by hand, a job that was forgotten, a period that was only announced, and a runner
that is idle or rests between two attempts are no repeats. No proof compares two members' clocks,
except through the order of serials. A run by hand does count if its member has skipped the period
without knowing that another member ran it, because the skip gives the period a second origin.

There is no proof in these cases, so nothing is reported:

* The members never meet again, or one side loses its records first.
* Only earlier periods have run twice. A record has just the latest.
* Runs have overlapped, but one had ended before the meeting, and they were neither two successes of
  a once-only job nor two runs of one period. A paused runner with ``majority_of`` or ``quorum``
  usually ends its run as soon as it resumes.
* Two runs have the same serial and the same times, which needs the exact clocks of the test kit.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from trio_gossip.services._jobs.record import PeriodStage, RunOutcome
from trio_gossip.services._jobs.wire import DONE, OFFERS, RUNS

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._jobs.board import Board
    from trio_gossip.services._jobs.job import Job
    from trio_gossip.services._jobs.record import JobRecord, Mark, Result
    from trio_gossip.services._jobs.wire import Row


class Repeat(Enum):
    """What a proof shows."""

    TWO_SUCCESSES = auto()
    """A once-only job has succeeded twice."""
    PERIOD_TWICE = auto()
    """The latest period has run twice."""
    TWO_RUNNERS = auto()
    """Another member has run the job although the local member was running it too."""


def compare_copies(one: JobRecord, other: JobRecord) -> Repeat | None:
    """Return the repeat that two copies of a job's record prove together, if any."""
    if one.forgotten != other.forgotten:  # a job is forgotten so that it runs again
        return None
    # A key that has ever had a schedule keeps its mark, and each period is a further success.
    if one.mark.serial or other.mark.serial:
        return Repeat.PERIOD_TWICE if _has_period_run_twice(one, other) else None

    # A copy can be done without showing the success, if it was merged with a later start.
    both_show_success = all(copy.is_done and copy.last_success.serial for copy in (one, other))
    if both_show_success and one.last_success != other.last_success:
        return Repeat.TWO_SUCCESSES
    return None


def _has_period_run_twice(one: JobRecord, other: JobRecord) -> bool:
    if one.epoch != other.epoch:  # a set-back repeats periods on purpose, and has its own warning
        return False
    if one.mark.period != other.mark.period or one.start == other.start:
        return False
    # A mark can also be an announcement or a skip. Only a run has a start with its serial.
    if not all(copy.start.serial == copy.mark.serial for copy in (one, other)):
        return False
    earlier, later = sorted((one.mark, other.mark), key=lambda mark: mark.serial)
    return _are_independent(earlier, later)


def _are_independent(earlier: Mark, later: Mark) -> bool:
    """Return whether a run began without knowledge of an earlier run of its period."""
    if earlier.origin != later.origin:
        return True
    if (
        earlier.serial == later.serial
    ):  # two members drew it in one microsecond; their starts differ
        return True
    if earlier.stage is not PeriodStage.ENDED:  # the later run is a retry
        return False
    # With ``again``, the later runner has counted an attempt as lost that went on to its end.
    if later.crashes > earlier.crashes:
        return True
    # Sides that meet during their runs merge their origins, and mark the period as contested.
    # Without that mark, a further run of a period that has ended is a run by hand. With it,
    # a run by hand can make a member that was away report the period once more.
    return earlier.is_contested or later.is_contested


class RunWatch:
    """The search for a second runner during one local run.

    Args:
        record: The job's record, after the run has entered its own start.
        has_started: Returns whether the function has been called. A run can wait for a blocked
            event loop until another member has taken the job over.
    """

    def __init__(
        self, job: Job, serial: int, record: JobRecord, has_started: Callable[[], bool]
    ) -> None:
        self.job = job
        self.has_started = has_started
        self._serial = serial
        self._known = record
        self._has_met_rival = False

    def check_entry(self, row: Row) -> bool:
        """Note a peer's entry for the job, and return whether it proves a second run."""
        if not row.flags & RUNS:
            return False
        self._has_met_rival = True
        # Any other runner may be idle between two periods, or rest after a failed attempt.
        return self.job.spec.is_singleton

    def check_record(self, record: JobRecord) -> bool:
        """Return whether the job's record proves a second run."""
        is_new_start = record.start not in (self._known.start, self.job.run)
        if is_new_start and record.start.serial >= self._serial:  # that run began after ours
            return True
        if self.job.spec.is_once:
            return record.is_done or self._has_stopped_rival(record.result)
        if is_new_start and self._is_overtaken(record):
            return True
        # An earlier start can be late news of an earlier period, or of an interrupted attempt that
        # ours repeats. Its runner would then have known of ours, or have given the job up.
        is_of_this_period = is_new_start and 0 < record.mark.origin <= record.start.serial
        return is_of_this_period and (record.mark.is_contested or self._has_met_rival)

    def _is_overtaken(self, record: JobRecord) -> bool:
        """Return whether another runner has run the local period, and gone on to a later one.

        A member that takes a job over starts its period late, so it can lag behind the other side.
        """
        ours = self._known.mark
        if ours.stage is not PeriodStage.BEGUN:  # a run by hand follows its period's own run
            return False
        # The start is by the clock that chose its period, so no two clocks are compared.
        return ours.period < record.mark.period and ours.period <= record.start.at

    def _has_stopped_rival(self, result: Result) -> bool:
        """Return whether an earlier attempt has gone on until its runner met this member.

        That runner may have stopped before our record reached it, and so have found no proof.
        """
        is_new = result != self._known.result
        # Only a runner itself enters a duration. Without one, a result stands for a lost run.
        was_cancelled = result.outcome is RunOutcome.INTERRUPTED and result.duration > 0
        return self._has_met_rival and is_new and was_cancelled


class Repeats:
    """The rules above, applied to all that a board tells its listener.

    Args:
        report: Called with a job's name, the repeat, and the record that shows the period.
    """

    def __init__(self, board: Board, report: Callable[[bytes, Repeat, JobRecord], None]) -> None:
        self._board = board
        self._report = report
        self._watches: dict[bytes, RunWatch] = {}

    def begin_run(self, job: Job, serial: int, has_started: Callable[[], bool]) -> None:
        """Watch a local run; see :class:`RunWatch`."""
        self._watches[job.name] = RunWatch(job, serial, self._board.records[job.name], has_started)

    def end_run(self, job: Job) -> None:
        """Stop watching a run. Call this before its outcome is recorded."""
        self._watches.pop(job.name, None)

    def check_copy(self, name: bytes, held: JobRecord, copy: JobRecord) -> None:
        """Report the repeat that a copy proves together with the record that is held."""
        repeat = compare_copies(held, copy)
        if repeat is Repeat.TWO_SUCCESSES and self._is_singleton(name):
            return
        if repeat is not None:
            self._report(name, repeat, copy)

    def _is_singleton(self, name: bytes) -> bool:
        """Return whether the key of a once-only job now belongs to a singleton.

        Its record stays done, and each return of the singleton looks like another success.
        """
        job = self._board.jobs.get(name)
        if job is not None and job.spec.is_singleton:
            return True
        # A once-only runner withdraws its offer with its success. A standby's offer shows nothing,
        # because its withdrawal may still be on its way.
        rows = self._board.tables.by_job.get(name, {}).values()
        return any(row.flags & OFFERS and row.flags & (RUNS | DONE) for row in rows)

    def check_record(self, name: bytes, record: JobRecord) -> None:
        """Report a second run that a changed record proves during a local run."""
        watch = self._watches.get(name)
        if watch is not None and watch.check_record(record):
            self._report_overlap(watch)

    def check_entry(self, name: bytes, row: Row) -> None:
        """Report a second run that a peer's entry proves during a local run."""
        watch = self._watches.get(name)
        if watch is not None and watch.check_entry(row):
            self._report_overlap(watch)

    def _report_overlap(self, watch: RunWatch) -> None:
        if watch.has_started():
            name = watch.job.name
            self.end_run(watch.job)  # one report for each run
            self._report(name, Repeat.TWO_RUNNERS, self._board.records[name])
