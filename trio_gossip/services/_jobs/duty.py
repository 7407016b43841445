"""The sans-IO state machine of one call that offers a job: when it calls the function.

The caller repeats :meth:`Duty.advance` after each notification of the board, and after the time
that it returns. When ``is_due`` is set, it calls the function between :meth:`Duty.begin` and
:meth:`Duty.end`. The calls of one job on one member take turns.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip.services._jobs.record import NO_FAILURE, Outcome, Record, Result, Start

if TYPE_CHECKING:
    from trio_gossip.services._jobs.board import Board
    from trio_gossip.services._jobs.job import JobSpec
    from trio_gossip.services._jobs.record import Failure

RETRY_PAUSES: Final = (1.0, 60.0)
"""Minimum and maximum seconds between two attempts at a once-only job, or at a singleton job
that the member owns. The pause doubles with each failure.
"""

RELEASE_SECONDS: Final = 3.0
"""Maximum seconds for which ``run_once`` waits for the last writes of the function that succeeded
on another member. It then returns anyway.
"""

PUBLISH_SECONDS: Final = 0.25
"""Seconds after which the start of a singleton job is sent to the other members. At once, it would
slow down the handover of other jobs.
"""

RECOVERED_SECONDS: Final = 60.0
"""Seconds for which a singleton job has to run before its earlier failures stop counting."""

_FAILURES_MAX: Final = 2**32 - 1
"""Highest count of failures that a job's record holds. Further failures leave it there."""


class Observer(Protocol):
    """The receiver of what a duty has to tell."""

    def wake(self) -> None:
        """Schedule the board's next decision."""
        ...

    def missed(self, key: str, count: int, first: int, last: int, cause: str) -> None:
        """Report periods that will never run to their end."""
        ...

    def overran(self, key: str, seconds: float) -> None:
        """Report a run that has lasted longer than its period, which has this length."""
        ...

    def rescheduled(self, key: str, old_due: int, new_due: int, skipped: int | None) -> None:
        """Report a change of a schedule, and a time of the new one that had already passed."""
        ...

    def attempting(self, key: str, *, follows_lost_run: bool) -> None:
        """Report the start of a once-only job, and whether the end of its last run is unknown."""
        ...

    def set_back(self, key: str, position: int, now: int) -> None:
        """Report that a schedule was ahead of the local clock."""
        ...


class Duty(ABC):
    """One call that offers a job.

    Attributes:
        is_due: Whether the function is to be called now.
        is_over: Whether the call is to return.
        period: The period of the due or current run, if the job is periodic.

    Raises:
        LocalProtocolError: See :meth:`Board.offer`.
    """

    def __init__(self, board: Board, spec: JobSpec, observer: Observer, now: float) -> None:
        self.spec = spec
        self.job = board.offer(spec, now)
        self.is_due = False
        self.is_over = False
        self.period: int | None = None
        self._board = board
        self._observer = observer
        self._has_turn = False
        self._serial = 0
        self._began = now
        observer.wake()

    @abstractmethod
    def advance(self, now: float) -> float:
        """Take the next step, and return the seconds for which to wait for a notification."""

    def begin(self, now: float) -> None:
        """Note that the function is called."""
        self.is_due = False
        self._began = now

    def watch(self, now: float) -> float:
        """Check on the running function, and return the seconds until the next check."""
        return math.inf

    def time_out(self, now: float) -> None:
        """Record that the function was told to stop because of its timeout. It may never end."""
        self._write(Record(result=self._result(Outcome.TIMED_OUT, now)))

    @abstractmethod
    def end(self, now: float, outcome: Outcome, failure: Failure = NO_FAILURE) -> None:
        """Record how the function has ended."""

    def abandon(self) -> None:
        """Give up a run whose function has not been called."""
        self.is_due = False
        self._set_turn(has_turn=False)

    def close(self) -> None:
        """Withdraw the offer."""
        self.abandon()
        self._withdraw()
        self._observer.wake()

    def _withdraw(self) -> None:
        self._board.withdraw(self.job)

    @property
    def _record(self) -> Record:
        return self._board.records[self.job.name]

    @property
    def _may_take_turn(self) -> bool:
        job = self.job
        return job.is_running and not (job.is_stopping or job.is_busy)

    def _set_turn(self, *, has_turn: bool) -> None:
        if self._has_turn != has_turn:
            self._has_turn = has_turn
            (self.job.take_turn if has_turn else self.job.end_run)()

    def _write(self, record: Record, *, is_awaited: bool = False) -> None:
        self._board.write(self.job, record, is_awaited=is_awaited)
        self._observer.wake()

    def _result(self, outcome: Outcome, now: float, failure: Failure = NO_FAILURE) -> Result:
        duration = max(1, round(1e6 * (now - self._began)))
        began = max(1, self._board.wall_us() - duration)
        result = Result(self._serial, duration, outcome, 0, failure.error, began, failure.message)
        return following(self._record.result, result)


def retry_pause(failures: int) -> float:
    """Return the seconds to wait after this many consecutive failures."""
    least, most = RETRY_PAUSES
    return min(least * 2.0 ** min(failures - 1, 32), most)


def following(before: Result, result: Result, *, is_failure: bool = False) -> Result:
    """Return a result with the failures of the runs before it."""
    if result.outcome is Outcome.SUCCEEDED:
        return result._replace(since=0)
    is_failure |= result.outcome in (Outcome.RAISED, Outcome.TIMED_OUT)
    failures = before.failures + (is_failure and before.serial != result.serial)
    cause = result if result.error else before
    return result._replace(
        failures=min(failures, _FAILURES_MAX),
        error=cause.error,
        since=before.since or result.since,
        message=cause.message,
    )


class SingletonDuty(Duty):
    """A call of ``run_while_owner``.

    Attributes:
        may_be_final: Whether a return of the function also counts for higher-ranked members.
    """

    may_be_final = True
    _has_returned = _is_published = False
    _recovery = 0

    def advance(self, now: float) -> float:
        """See :class:`Duty`."""
        if self._may_take_turn:
            self._set_turn(has_turn=True)
            self.is_due = True
        return math.inf

    def begin(self, now: float) -> None:
        """See :class:`Duty`."""
        super().begin(now)
        board = self._board
        self._recovery = board.next_serial() if self._record.result.failures else 0
        self._serial = board.next_serial()
        self._is_published = False
        board.records.merge(self.job.name, Record(start=Start(self._serial, board.wall_us())))

    def watch(self, now: float) -> float:
        """See :class:`Duty`. Publish the start, and later the end of the job's failures."""
        if (left := self._began + PUBLISH_SECONDS - now) > 0:
            return left
        if not self._is_published:
            self._is_published = True
            self._write(self._record)
        if not self._recovery:
            return math.inf
        if (left := self._began + RECOVERED_SECONDS - now) > 0:
            return left
        result = self._record.result._replace(
            serial=self._recovery, failures=0, error="", since=0, message=""
        )
        self._write(Record(result=result))
        self._recovery = 0
        return math.inf

    def end(self, now: float, outcome: Outcome, failure: Failure = NO_FAILURE) -> None:
        """See :class:`Duty`. A handover is not recorded, so that it takes no more messages."""
        self._set_turn(has_turn=False)
        if outcome is not Outcome.INTERRUPTED:
            self.is_over = True
            self._has_returned = outcome is Outcome.SUCCEEDED
            self._write(Record(result=self._result(outcome, now, failure)))

    def _withdraw(self) -> None:
        self._board.withdraw(self.job, is_done=self._has_returned, may_be_final=self.may_be_final)


class OnceDuty(Duty):
    """A call of ``run_once``.

    Each attempt is recorded first. The acknowledgements bring any success that this member has not
    heard of. After a failure the runner keeps the job for a pause, which limits the rate of
    attempts in the whole cluster, and then passes it on.

    A call with limits counts the failures since the first runner that it has seen. The first call
    that runs out records that, which ends the others too, but no later one.

    Attributes:
        has_failed: Whether the call has given up.
        obstacle: What the job was waiting for then, if it has never had a runner.
    """

    has_failed = False
    obstacle: str | None = None
    _retry_at = _return_at = _last_attempt_at = math.inf
    _earlier_failures: int | None = None

    def check_limits(self, now: float) -> bool:
        """Give up if this call's limits or those of another are reached, and return whether so."""
        spec = self.spec
        record = self._record
        first = self.job.first_token
        result = record.result
        is_limited = spec.attempts or spec.timeout
        if self.has_failed or record.is_done or not is_limited:
            return self.has_failed
        if first and spec.attempts is None:
            self._last_attempt_at = min(self._last_attempt_at, now + (spec.timeout or math.inf))
        if not first and now >= self.job.since + (spec.timeout or math.inf):
            self.obstacle = self._board.obstacle(self.job)
        if not first or result.serial < first:
            self._earlier_failures = result.failures if result.serial else None
            is_spent = False
        else:
            if self._earlier_failures is None:
                self._earlier_failures = max(0, result.failures - 1)
            failures = result.failures - self._earlier_failures
            is_late = now >= self._last_attempt_at and record.start.serial <= result.serial
            is_spent = failures >= (spec.attempts or math.inf) or (failures > 0 and is_late)
        is_told = 0 < first < record.given_up
        if is_spent and not is_told:
            self._write(Record(given_up=self._board.next_serial()))
        self.has_failed = is_spent or is_told or self.obstacle is not None
        return self.has_failed

    def advance(self, now: float) -> float:
        """See :class:`Duty`."""
        job = self.job
        is_done = self._record.is_done
        if self._has_turn and job.recorded and not job.is_revoked:
            return math.inf
        if is_done:
            self.abandon()
            self._return_at = min(self._return_at, now + RELEASE_SECONDS)
            self.is_over = not self._board.rivals.has_runner(job) or now >= self._return_at
            return self._return_at - now
        if self.check_limits(now):
            self.is_over = True
            return 0.0
        limit = self._last_attempt_at - now if now < self._last_attempt_at else math.inf
        if self.spec.timeout and not job.first_token:
            limit = max(job.since + self.spec.timeout - now, 1.0)
        if self._retry_at < math.inf:
            if now < self._retry_at and not job.is_stopping:
                return min(self._retry_at - now, limit)
            self._retry_at = math.inf
            self.abandon()
            self._board.pass_on(job)
            self._observer.wake()
        elif self._has_turn and job.is_stopping:
            self._write(Record(result=self._record.result._replace(serial=self._serial)))  # no loss
            self.abandon()
        elif self._has_turn:
            self.is_due = True
        elif self._may_take_turn:
            self._announce()
        return limit

    def _announce(self) -> None:
        """Record an attempt, and count the previous one as failed if its member was lost."""
        before = self._record.start.serial
        result = self._record.result
        if before > result.serial:
            lost = Result(before, 0, Outcome.INTERRUPTED, since=self._record.start.at)
            result = following(result, lost, is_failure=True)
        self._set_turn(has_turn=True)
        self._serial = self._board.next_serial()
        start = Start(self._serial, self._board.wall_us())
        self._write(Record(start=start, result=result), is_awaited=True)

    def begin(self, now: float) -> None:
        """See :class:`Duty`. Only the result of a lost run has no duration."""
        super().begin(now)
        last = self._record.result
        is_lost = last.outcome is Outcome.INTERRUPTED and not last.duration
        self._observer.attempting(self.spec.key, follows_lost_run=is_lost)

    def end(self, now: float, outcome: Outcome, failure: Failure = NO_FAILURE) -> None:
        """See :class:`Duty`."""
        result = self._result(outcome, now, failure)
        is_done = outcome is Outcome.SUCCEEDED
        self.job.end_run(keeps_turn=True)
        self._write(Record(is_done=is_done, result=result), is_awaited=is_done)
        if outcome in (Outcome.RAISED, Outcome.TIMED_OUT):
            self._retry_at = now + retry_pause(
                max(1, result.failures - (self._earlier_failures or 0))
            )
        elif not is_done:
            self.abandon()
