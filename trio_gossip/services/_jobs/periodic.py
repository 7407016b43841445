"""The sans-IO state machine of a call of ``run_every`` or ``run_cron``.

The runner announces each step of the schedule in the job's record, and waits for the other members.
A member that knows more sends its own copy before it acknowledges. The step is taken only if the
record is then still as announced, so a runner that was paused cannot repeat what another has done.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.services._jobs.duty import Duty, following
from trio_gossip.services._jobs.job import Phase
from trio_gossip.services._jobs.record import (
    NO_FAILURE,
    NO_RECORD,
    TIME_MAX,
    Mark,
    Outcome,
    Record,
    Result,
    Stage,
    Start,
)
from trio_gossip.services._jobs.steps import (
    ON_TIME_SECONDS,
    Action,
    Step,
    first_runnable,
    next_step,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._jobs.board import Board
    from trio_gossip.services._jobs.duty import Observer
    from trio_gossip.services._jobs.job import JobSpec
    from trio_gossip.services._jobs.record import Failure

CLOCK_CHECK_SECONDS: Final = 10.0
"""Maximum seconds that a periodic job's runner sleeps, so that it notices when the wall clock is
set.
"""

_WATCH_SECONDS: Final = 1.0
_LATE: Final = "no member could start in time"
_CHANGED: Final = "its schedule changed"
_LOST: Final = "its run was interrupted"


class PeriodicDuty(Duty):
    """A call of ``run_every`` or ``run_cron``."""

    def __init__(self, board: Board, spec: JobSpec, observer: Observer, now: float) -> None:
        super().__init__(board, spec, observer, now)
        assert spec.schedule is not None, "the job is periodic"
        self._schedule = spec.schedule
        self._action = Action.START
        self._was_late = False
        self._before = self._announced = NO_RECORD
        self._start = Start()
        self._overrun_at = math.inf
        self._requests: list[Callable[[Outcome], None]] = []
        self._served: list[Callable[[Outcome], None]] = []

    def trigger(self, ended: Callable[[Outcome], None]) -> None:
        """Run the function once more, as soon as no period is due or running.

        ``ended`` gets the outcome, which is ``NONE`` if this member has stopped being the runner
        first. Requests that wait together share one run.
        """
        self._requests.append(ended)

    def cancel_trigger(self, ended: Callable[[Outcome], None]) -> None:
        """Withdraw a request, unless its run has begun."""
        if ended in self._requests:
            self._requests.remove(ended)

    def advance(self, now: float) -> float:
        """See :class:`Duty`."""
        job = self.job
        wall = self._board.wall_us()
        if self._has_turn and job.is_revoked:
            self.abandon()
        elif self._has_turn and not job.recorded:
            self._confirm(wall)
        if job.phase is not Phase.RUNNER and not self._has_turn:
            _report(self._requests, Outcome.NONE)
        if not self._may_take_turn or self._board.rivals.has_runner(job):
            return math.inf
        offered_at = None if job.is_followed else max(0, wall - round(1e6 * (now - job.since)))
        step = next_step(self._record, self.spec, wall, offered_at)
        if step is None and self._requests:
            step = Step(Action.TRIGGER, self._record.mark.period)
        if step is not None:
            self._announce(step, wall)
            return math.inf
        self._board.follow(job)
        self._observer.wake()
        return self._seconds_until_due(self._record.position, wall)

    def _seconds_until_due(self, position: int, wall: int) -> float:
        due = self._schedule.after(position)
        return min((due - wall + 1) / 1e6 if due < TIME_MAX else math.inf, CLOCK_CHECK_SECONDS)

    # -- steps ----------------------------------------------------------------------------

    def _announce(self, step: Step, wall: int) -> None:
        (action, period), before, serial = step, self._record, self._board.next_serial()
        stage = Stage.BEGUN if action in (Action.RUN, Action.REPEAT) else Stage.ENDED
        due = self._schedule.after(period)
        old = before.mark
        mark = Mark(period, serial, stage, serial, at=wall, due=due)
        mark = mark._replace(schedule=self._schedule.id, text=self._schedule.text)
        record = before._replace(mark=mark)
        if action is Action.SET_BACK:
            record = record._replace(epoch=serial, resume=before.position, counted=period)
        elif action is Action.REPEAT:
            crashes = old.crashes + (old.stage is not Stage.INTERRUPTED)
            mark = old._replace(serial=serial, stage=stage, at=wall, crashes=crashes)
            record = record._replace(mark=mark)
        else:
            if old.serial and period == old.period:
                mark = mark._replace(origin=old.origin, is_contested=old.is_contested)
            is_foreign = old.stage is Stage.FOREIGN
            counted = period if action is Action.START else old.period if is_foreign else 0
            record = record._replace(mark=mark, counted=max(counted, before.counted))
        self._action = action
        self._before = before
        self._announced = record
        self._serial = serial
        self._set_turn(has_turn=True)
        self._write(record, is_awaited=True)

    def _confirm(self, wall: int) -> None:
        """Take the announced step, unless another member has come first or its time has passed."""
        action = self._action
        record = self._record
        mark = self._announced.mark
        is_ours = (record.epoch, record.mark) == (self._announced.epoch, mark)
        # A second attempt is not checked, or slow acknowledgements would stop the schedule.
        self._was_late = not self._was_late and self._is_too_late(wall)
        if self._was_late or not is_ours:
            self.abandon()
            return
        self._report_lost_run()
        if action is not Action.START:
            self._board.follow(self.job)
        if action is Action.SET_BACK:
            self._observer.set_back(self.spec.key, self._before.position, wall)
        elif action is Action.START:
            old = self._before.mark
            if old.schedule not in (0, mark.schedule):
                skipped = self._schedule.latest(self._before.position, mark.period)
                self._observer.rescheduled(self.spec.key, old.due, mark.due, skipped)
                if old.due <= wall < mark.due:
                    self._observer.missed(self.spec.key, 1, old.due, old.due, _CHANGED)
        elif action is Action.TRIGGER and self._requests:
            self.is_due = True
            self.period = mark.period
            return
        if mark.stage is Stage.BEGUN:
            self._count_missed(record.counted, mark.period - 1)
            self.is_due = True
            self.period = mark.period
            return
        if self._count_missed(record.counted, mark.period):
            if not self._before.mark.is_unfinished:
                self._write_result(Result(self._serial, 0, Outcome.MISSED, since=mark.period))
        elif record.counted < mark.period:
            self._write(self._announced._replace(counted=mark.period))
        self._set_turn(has_turn=False)

    def _is_too_late(self, wall: int) -> bool:
        """Return whether the acknowledgements took so long that the period may no longer run."""
        mark = self._announced.mark
        if self._action is not Action.RUN or wall - mark.at <= 1e6 * ON_TIME_SECONDS:
            return False
        latest = self._schedule.latest(mark.period, wall) or mark.period
        return first_runnable(self.spec, mark.period - 1, latest, wall) != mark.period

    def _report_lost_run(self) -> None:
        """Account for the previous attempt, if its member has never said how it ended."""
        old = self._before.mark
        record = self._record
        if not old.is_unfinished or record.result[:3:2] > (old.serial, Outcome.INTERRUPTED):
            return
        if old.stage is Stage.BEGUN:
            lost = Result(old.serial, 0, Outcome.INTERRUPTED, since=old.at)
            self._write_result(lost, is_failure=True)
        if self._action is not Action.REPEAT:
            self._observer.missed(self.spec.key, 1, old.period, old.period, _LOST)
            if self._action is not Action.SET_BACK:
                self._count_missed(record.counted, old.period - 1)
                self._write(self._announced._replace(counted=old.period))

    def _count_missed(self, after: int, until: int, cause: str = _LATE) -> bool:
        """Report the periods in a range as missed, and return whether there were any."""
        schedule, after = self._schedule, max(after, self._record.counted)
        last = schedule.latest(after, until)
        if last is not None:
            count = schedule.count(after, last)
            first = schedule.after(after)
            self._observer.missed(self.spec.key, count, first, last, cause)
            self._write(self._announced._replace(counted=last))
        return last is not None

    def _write_result(self, result: Result, *, is_failure: bool = False) -> None:
        self._write(Record(result=following(self._record.result, result, is_failure=is_failure)))

    def _write_stage(self, stage: Stage, *, counted: int = 0) -> None:
        mark = self._announced.mark._replace(stage=stage)
        self._write(self._announced._replace(mark=mark, counted=counted))

    def abandon(self) -> None:
        """See :class:`Duty`. The period is left to the next step, which may be another member's."""
        if self._has_turn and self._announced.mark.stage is Stage.BEGUN:
            is_repeat = self._action is Action.REPEAT
            self._write_stage(Stage.INTERRUPTED if is_repeat else Stage.UNSTARTED)
        super().abandon()

    def close(self) -> None:
        """See :class:`Duty`."""
        super().close()
        _report(self._requests, Outcome.NONE)

    # -- runs -----------------------------------------------------------------------------

    def begin(self, now: float) -> None:
        """See :class:`Duty`."""
        super().begin(now)
        self._start = Start(self._serial, self._board.wall_us())
        self._overrun_at = now + self._length if self.spec.timeout is None else math.inf
        if self._action is Action.TRIGGER:
            self._served, self._requests = self._requests, []
            self._write(Record(start=self._start))

    def time_out(self, now: float) -> None:
        """See :class:`Duty`."""
        super().time_out(now)
        _report(self._served, Outcome.TIMED_OUT)

    @property
    def _length(self) -> float:
        period = self._announced.mark.period
        return (self._schedule.after(period) - period) / 1e6

    def watch(self, now: float) -> float:
        """See :class:`Duty`. Report the periods that the run keeps from running."""
        if now >= self._overrun_at:
            self._overrun_at = math.inf
            self._observer.overran(self.spec.key, self._length)
        record = self._record
        wall = self._board.wall_us()
        latest = self._schedule.latest(record.position, wall)
        is_ours = record.mark.serial == self._serial and not self.job.is_revoked
        if latest is not None and is_ours:
            runnable = first_runnable(self.spec, record.position, latest, wall)
            self._count_missed(record.position, runnable - 1, "an earlier run has not ended")
        seconds = max(self._seconds_until_due(wall, wall), _WATCH_SECONDS)
        return min(seconds, self._overrun_at - now)

    def end(self, now: float, outcome: Outcome, failure: Failure = NO_FAILURE) -> None:
        """See :class:`Duty`."""
        period = self._announced.mark.period
        self._write(Record(start=self._start, result=self._result(outcome, now, failure)))
        if self._action is Action.TRIGGER:
            _report(self._served, outcome)
        elif outcome is Outcome.INTERRUPTED and self.spec.again:
            self._write_stage(Stage.INTERRUPTED)
        else:
            self._write_stage(Stage.ENDED, counted=period)
            if outcome is Outcome.INTERRUPTED:
                self._observer.missed(self.spec.key, 1, period, period, _LOST)
        self._set_turn(has_turn=False)


def _report(requests: list[Callable[[Outcome], None]], outcome: Outcome) -> None:
    while requests:
        requests.pop()(outcome)
