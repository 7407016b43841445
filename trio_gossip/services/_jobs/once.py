"""The sans-IO state machine of a call of ``run_once``."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from trio_gossip.services._jobs.duty import Duty, following, retry_pause
from trio_gossip.services._jobs.record import NO_FAILURE, JobRecord, Result, RunOutcome, Start

if TYPE_CHECKING:
    from trio_gossip.services._jobs.board import Board
    from trio_gossip.services._jobs.duty import Observer
    from trio_gossip.services._jobs.job import JobSpec
    from trio_gossip.services._jobs.record import Failure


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

    def __init__(self, board: Board, spec: JobSpec, observer: Observer, now: float) -> None:
        super().__init__(board, spec, observer, now)
        self.has_failed = False
        self.obstacle: str | None = None
        self._retry_at = math.inf
        """The end of the pause after a failed attempt."""
        self._last_attempt_at = math.inf
        """The time from which a failure ends a call that has a timeout but no ``attempts``."""
        self._earlier_failures: int | None = None
        """The record's failures from before this call, or None while no result is known."""

    def check_limits(self, now: float) -> bool:
        """Give up if this call's limits or those of another are reached, and return whether so."""
        spec = self.spec
        job = self.job
        if self.has_failed:
            return True
        if self._record.is_done:  # a success counts even if it came after the limit
            return False
        if not (spec.attempts or spec.timeout):  # such a call goes on even if others give up
            return False

        if not job.first_token:
            # The job has had no runner yet. The timeout ends this wait only if a tag or a majority
            # is missing, which may last forever. Otherwise the job is about to get a runner or is
            # done (see Board.obstacle), and a slow election is not a failure of the job.
            self._note_earlier_failures()
            if spec.timeout and now >= job.since + spec.timeout:
                self.obstacle = self._board.obstacle(job)
            self.has_failed = self.obstacle is not None
            return self.has_failed

        if spec.timeout and not spec.attempts:
            # Runs that fail quickly never time out, so without ``attempts`` the timeout also
            # limits the retries.
            self._last_attempt_at = min(self._last_attempt_at, now + spec.timeout)
        failures = self._update_failures()
        # Tokens and serials come from one sequence. A call that gave up before this call's first
        # runner started, as in an earlier deploy, does not end this one.
        if self._record.given_up > job.first_token:
            self.has_failed = True
        elif self._is_spent(failures, now):
            # This ends the other calls with limits too.
            self._write(JobRecord(given_up=self._board.next_serial()))
            self.has_failed = True
        return self.has_failed

    def _note_earlier_failures(self) -> None:
        """Remember the failures from before this call, which do not count against its attempts."""
        result = self._record.result
        self._earlier_failures = result.failures if result.serial else None

    def _update_failures(self) -> int | None:
        """Update the count of earlier failures, and return the number of those since.

        Returns None while no run has ended since this call's first runner started.
        """
        result = self._record.result
        if result.serial < self.job.first_token:
            self._note_earlier_failures()
            return None
        if self._earlier_failures is None:
            # No earlier result was seen, so only the latest failure is known to be this call's.
            self._earlier_failures = max(0, result.failures - 1)
        return result.failures - self._earlier_failures

    def _is_spent(self, failures: int | None, now: float) -> bool:
        """Return whether so many failures, at this time, exhaust the call's own limits."""
        if failures is None:
            return False
        if self.spec.attempts and failures >= self.spec.attempts:
            return True
        record = self._record
        is_attempt_running = record.start.serial > record.result.serial  # it may yet succeed
        return failures > 0 and now >= self._last_attempt_at and not is_attempt_running

    def advance(self, now: float) -> float:
        """Take the next step towards a success, or end the call; see :class:`Duty`."""
        job = self.job
        # A revoked runner stops waiting, as its record is not confirmed (see Election._supervise).
        if self._has_turn and job.recorded and not job.is_revoked:
            return math.inf  # the attempt or the success has not been acknowledged yet
        if self._record.is_done:
            self.abandon()
            self.is_over = True
            return 0.0
        if self.check_limits(now):
            self.is_over = True
            return 0.0

        until_limit = self._seconds_until_limit(now)
        if self._retry_at < math.inf:  # an attempt has failed here
            # The pause keeps the job here to limit the rate of attempts, but delays no handover.
            if now < self._retry_at and not job.is_stopping:
                return min(self._retry_at - now, until_limit)
            self._retry_at = math.inf
            self.abandon()
            self._board.pass_on(job)
            self._observer.wake()
        elif self._has_turn and job.is_stopping:
            # The job moves before the announced attempt has begun. Without a result that has the
            # attempt's serial, the next runner would count the attempt as lost.
            self._write(JobRecord(result=self._record.result._replace(serial=self.serial)))
            self.abandon()
        elif self._has_turn:  # the attempt is acknowledged, and no member knows of a success
            self.is_due = True
        elif self._may_take_turn:
            self._announce()
        return until_limit

    def _seconds_until_limit(self, now: float) -> float:
        if self.spec.timeout and not self.job.first_token:
            # Once the timeout has passed, look for an obstacle every second.
            return max(self.job.since + self.spec.timeout - now, 1.0)
        if now < self._last_attempt_at:
            return self._last_attempt_at - now
        return math.inf

    def _announce(self) -> None:
        """Record an attempt, and count the previous one as failed if its member was lost."""
        previous = self._record.start
        result = self._record.result
        if previous.serial > result.serial:  # that attempt has no result
            lost = Result(previous.serial, outcome=RunOutcome.INTERRUPTED, since=previous.at)
            result = following(result, lost, is_failure=True)
        self._set_turn(has_turn=True)
        self.serial = self._board.next_serial()
        start = Start(self.serial, self._board.wall_us())
        self._write(JobRecord(start=start, result=result), is_awaited=True)

    def begin(self, now: float) -> None:
        """See :class:`Duty`. Only the result of a lost run has no duration."""
        super().begin(now)
        last = self._record.result
        is_lost = last.outcome is RunOutcome.INTERRUPTED and not last.duration
        self._observer.attempting(self.spec.key, follows_lost_run=is_lost)

    def end(self, now: float, outcome: RunOutcome, failure: Failure = NO_FAILURE) -> None:
        """See :class:`Duty`. A success has a ``failure`` if its writes are not confirmed."""
        result = self._result(outcome, now, failure)
        is_done = outcome is RunOutcome.SUCCEEDED
        # The call keeps the job until its success is acknowledged, or its pause is over.
        self.job.end_run(keeps_turn=True)
        self._write(JobRecord(is_done=is_done, result=result), is_awaited=is_done)
        if outcome in (RunOutcome.RAISED, RunOutcome.TIMED_OUT):
            # The failures of earlier deploys must not delay the error of a call with limits.
            failures = result.failures - (self._earlier_failures or 0)
            self._retry_at = now + retry_pause(max(1, failures))
        elif not is_done:
            self.abandon()
