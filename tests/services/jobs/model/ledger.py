"""The record of a history's runs, and the check of each promise and its opposite against it."""

import math
from collections import Counter, defaultdict

import attrs

from tests.services.jobs.model.world import EPOCH

FAULTS = (
    "two runners",
    "no runner",
    "job not offered",
    "period ran twice",
    "period lost silently",
    "period held up by a standby",
    "token fell",
    "token outdated",
    "once-only job ran again",
    "once-only call still waits",
    "trigger without its outcome",
    "endless messages",
)

RESOLVED_SECONDS = 5.0
"""Seconds after a pause or a partition within which a second runner must have stopped."""


@attrs.frozen
class Work:
    """A job: its options, and how its function behaves."""

    key: str
    period_us: int = 0
    is_once: bool = False
    majority_of: int = 0
    voters: str | None = None
    sticky: bool = False
    again: bool = False
    catch_up: float | None = None
    failure_rate: float = 0.0
    tag: str | None = None

    def duration(self, rng):
        return rng.uniform(0, 3) if self.period_us or self.is_once else math.inf


@attrs.define(eq=False)
class Run:
    work: Work
    process: object
    token: int
    period: int | None
    began: float
    ended: float = math.inf
    outcome: str | None = None
    is_stopping: bool = False
    has_started: bool = False


class Ledger:
    """The runs and the reports of missed periods.

    Attributes:
        faults: The descriptions of each kind of fault.
        splits: The intervals in which some members could not reach each other, even indirectly.
        counted_splits: Those of them that end before a side without most hosts stops waiting.
        crashed_at: The times at which processes crashed.
        corrected_at: The time at which each host's wrong clock was last corrected.
        jumped_ahead_at: The time at which a clock was last set ahead.
    """

    def __init__(self, world):
        self.world = world
        self.runs, self.missed = defaultdict(list), defaultdict(list)
        self.faults, self.totals = defaultdict(list), Counter()
        self.splits, self.crashed_at, self.corrected_at, self.waiting = [], {}, {}, set()
        self.counted_splits = []
        self._right_clock, self._triggers = set(), []
        self.jumped_ahead_at = math.inf

    def fault(self, kind, text):
        assert kind in FAULTS
        self.faults[kind].append(f"at {self.world.now:.3f}: {text}")

    def is_split(self, work, *times):
        """Return whether a partition at one of these times excuses a job without a majority."""
        return not work.majority_of and any(
            start <= time <= end + RESOLVED_SECONDS for start, end in self.splits for time in times
        )

    def may_overlap(self, work, time):
        """Return whether a partition excuses two runners at once."""
        is_counted = any(
            start <= time <= end + RESOLVED_SECONDS for start, end in self.counted_splits
        )
        return self.is_split(work, time) and not is_counted

    def active(self, work):
        return [run for run in self.runs[work] if run.outcome is None]

    # -- events ---------------------------------------------------------------------------

    def begin(self, run):
        work, who = run.work, f"{run.work.key} on {run.process.name}"
        earlier = [e for e in self.runs[work] if not self.is_split(work, e.began, run.began)]
        for other in self.active(work):
            woke_at = max(other.process.woke_at, run.process.woke_at)
            is_paused = other.process.is_paused or run.began < woke_at + RESOLVED_SECONDS
            is_kept = work.period_us or work.is_once  # a hung member gives up its endless jobs
            was_hung = other.process.is_hung or run.began < other.process.unhung_at + 1
            is_paused |= was_hung and not is_kept
            if other.process is run.process or not (is_paused or self.may_overlap(work, run.began)):
                self.fault("two runners", f"{who} and on {other.process.name}")
        if run.token < (earlier[-1].token if earlier else 0) and not self._has_just_woken(run):
            self.fault("token fell", who)
        if work.is_once and any(map(self._is_lasting_success, earlier)):
            self.fault("once-only job ran again", who)
        # A period is chosen some milliseconds before its run begins.
        was_wrong = run.began < self.corrected_at.get(run.process.name, -math.inf) + 0.1
        if run.period and not (self.world.ahead[run.process.name] or was_wrong):
            twins = [e for e in earlier if e.period == run.period and e in self._right_clock]
            if any(self._is_lasting_success(e) or not work.again for e in twins):
                self.fault("period ran twice", f"{who}, period {run.period // 10**6 - EPOCH}")
            self._right_clock.add(run)
        self.runs[work].append(run)
        self.totals["runs"] += 1

    def _has_just_woken(self, run):
        """Return whether a run begins as its runner wakes, with the token from before the pause.

        Its old token is what fences it off: see "Use the fencing token" in docs/guides/jobs.md.
        """
        own_tokens = [each.token for each in self.runs[run.work] if each.process is run.process]
        return own_tokens[-1:] == [run.token] and run.began < run.process.woke_at + 0.001

    def _is_lasting_success(self, run):
        """Return whether a run has succeeded, and its process had a second to tell the others."""
        process, is_success = run.process, run.outcome == "succeeded"
        had_time = self.crashed_at.get(process, math.inf) > run.ended + 1
        return is_success and had_time and not self.is_cut_off_at(run.ended)

    def is_cut_off_at(self, time):
        return any(start - 1 <= time <= end + 1 for start, end in self.splits)

    def end(self, run, outcome):
        run.ended, run.outcome = self.world.now, outcome

    def trigger(self, work, process):
        """Return the function that takes a trigger's outcome, which must be that of a later run."""
        self._triggers.append(entry := (work, process, self.world.now))
        self.totals["triggers"] += 1

        def ended(outcome):
            self._triggers.remove(entry)
            runs = [e for e in self.runs[work] if e.process is process and e.began >= entry[2]]
            is_true = outcome.name.lower() in {each.outcome for each in runs if not each.period}
            if not is_true and outcome.name not in ("NONE", "INTERRUPTED"):
                self.fault("trigger without its outcome", f"{work.key}: {outcome.name}")
            self.totals["triggered runs"] += is_true

        return ended

    def report_missed(self, work, first, last):
        self.missed[work].append((first, last))

    def set_back(self, work, position):
        """Take the warning that a schedule had run until ``position``, and continues from now."""
        now = 1e6 * (EPOCH + self.world.now)
        if position <= now:  # the schedule was right, and the member's clock is behind
            return
        # Later periods are owed again, so the fast clock's reports must not excuse their loss.
        self.missed[work] = [(first, min(last, now)) for first, last in self.missed[work]]
        # The warning itself covers the periods that passed while the schedule was ahead.
        self.report_missed(work, 1e6 * (EPOCH + self.jumped_ahead_at), now)

    def forget(self, work):
        self.runs[work].clear()
        self.totals["jobs forgotten"] += 1

    def returned(self, work, process):
        self.waiting.discard((work, process))
        if work.is_once and not any(run.outcome == "succeeded" for run in self.runs[work]):
            self.fault("once-only call still waits", f"{work.key} returned without a success")

    # -- checks ---------------------------------------------------------------------------

    def check_at_rest(self, works):
        """Check that each job has one runner, which holds the highest token."""
        for work in works:
            runs, active = self.runs[work], self.active(work)
            if len({run.process for run in active}) > 1:
                self.fault("two runners", f"{work.key}, at rest")
            if work.period_us:
                if not runs or runs[-1].began < self.world.now - 2 * work.period_us / 1e6:
                    self.fault("no runner", work.key)
            elif not active:
                self.fault("no runner", work.key)
            elif active[-1].token < max(run.token for run in runs):
                self.fault("token outdated", f"{work.key} on {active[-1].process.name}")

    def check_offers(self, works, process):
        """Check that a healthy member on a calm network offers each of its jobs."""
        for work in works:
            if not process.program.duties[work].job.offered:
                self.fault("job not offered", f"{work.key} on {process.name}")

    def check_on_time(self, work, start, end, seconds):
        """Check that each period that was due in an interval began within some seconds."""
        began = {run.period: run.began for run in self.runs[work]}
        for period in periods(work, start, end - seconds):
            if began.get(period, math.inf) > period / 1e6 - EPOCH + seconds:
                self.fault("period held up by a standby", f"{work.key}, period {period}")

    def check_periods(self, work, start, end):
        """Check that each period in an interval ran to its end, or was reported as missed."""
        ran = {run.period for run in self.runs[work] if run.outcome != "interrupted"}
        for period in periods(work, start, end):
            self.totals["periods"] += 1
            if period not in ran:
                if any(first <= period <= last for first, last in self.missed[work]):
                    self.totals["periods reported as missed"] += 1
                else:
                    text = f"{work.key}, period {period // 10**6 - EPOCH}"
                    self.fault("period lost silently", text)

    def check_returned(self):
        for work, process, _ in self._triggers:
            if process.is_alive:
                self.fault("trigger without its outcome", f"{work.key} on {process.name}")
        for work, process in self.waiting:
            if process.is_alive:
                self.fault("once-only call still waits", f"{work.key} on {process.name}")


def periods(work, start, end):
    """Return the periods that start between two times of the world."""
    first, last = (math.ceil(1e6 * (EPOCH + time) / work.period_us) for time in (start, end))
    return range(first * work.period_us, last * work.period_us, work.period_us)
