"""The sans-IO state machine of a call of ``run_while_owner``."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.services._jobs.duty import Duty
from trio_gossip.services._jobs.record import NO_FAILURE, JobRecord, RunOutcome, Start

if TYPE_CHECKING:
    from trio_gossip.services._jobs.board import Board
    from trio_gossip.services._jobs.duty import Observer
    from trio_gossip.services._jobs.job import JobSpec
    from trio_gossip.services._jobs.record import Failure

PUBLISH_SECONDS: Final = 0.25
"""Seconds after which the start of a singleton job is sent to the other members. At once, it would
slow down the handover of other jobs.
"""

RECOVERED_SECONDS: Final = 60.0
"""Seconds for which a singleton job has to run before its earlier failures stop counting."""


class SingletonDuty(Duty):
    """A call of ``run_while_owner``."""

    def __init__(self, board: Board, spec: JobSpec, observer: Observer, now: float) -> None:
        super().__init__(board, spec, observer, now)
        self._may_be_final = True
        self._has_returned = False
        self._is_published = False
        self._recovery_serial = 0
        """The serial of the result that will clear the job's failures, or 0 if none is due."""

    def advance(self, now: float) -> float:
        if self._may_take_turn:
            self._set_turn(has_turn=True)
            self.is_due = True
        return math.inf

    def begin(self, now: float) -> None:
        super().begin(now)
        board = self._board
        # This serial is drawn before the run's own, so that the run's result supersedes it.
        self._recovery_serial = board.next_serial() if self._record.result.failures else 0
        self.serial = board.next_serial()
        self._is_published = False
        # The start stays local until watch() publishes it; see PUBLISH_SECONDS.
        board.records.merge(self.job.name, JobRecord(start=Start(self.serial, board.wall_us())))

    def watch(self, now: float) -> float:
        """See :class:`Duty`. Publish the start, and later the end of the job's failures."""
        if (left := self._began + PUBLISH_SECONDS - now) > 0:
            return left
        if not self._is_published:
            self._is_published = True
            self._write(self._record)
        if not self._recovery_serial:
            return math.inf
        if (left := self._began + RECOVERED_SECONDS - now) > 0:
            return left
        result = self._record.result._replace(
            serial=self._recovery_serial, failures=0, error="", since=0, message=""
        )
        self._write(JobRecord(result=result))
        self._recovery_serial = 0
        return math.inf

    def end(self, now: float, outcome: RunOutcome, failure: Failure = NO_FAILURE) -> None:
        """See :class:`Duty`. A handover is not recorded, so that it takes no more messages."""
        self._set_turn(has_turn=False)
        if outcome is not RunOutcome.INTERRUPTED:
            self.is_over = True
            self._has_returned = outcome is RunOutcome.SUCCEEDED
            self._write(JobRecord(result=self._result(outcome, now, failure)))

    def note_return(self, *, may_be_final: bool, defers_to_owner: bool) -> None:
        """Note what the function knew when it ended without an error.

        Args:
            may_be_final: Whether its return also counts for higher-ranked members.
            defers_to_owner: Whether it has seen that another member owns its key.
        """
        self._may_be_final = may_be_final
        if defers_to_owner:
            self._board.pass_on(self.job, to_owner=True)

    def _withdraw(self) -> None:
        self._board.withdraw(self.job, is_done=self._has_returned, may_be_final=self._may_be_final)
