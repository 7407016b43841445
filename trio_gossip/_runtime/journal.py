"""The record of membership changes for people: the log, and the history for ``explain``."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.describe import change_of, numbers_of, why
from trio_gossip._model.events import MemberFailed, MemberLeft, MemberReaped
from trio_gossip._runtime.host import Feature
from trio_gossip._util.logs import get_logger
from trio_gossip._util.token_bucket import TokenBucket

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.events import MemberEvent
    from trio_gossip._runtime.history import History
    from trio_gossip._runtime.host import DriverHost

logger = get_logger("trio_gossip.driver")

LINES_PER_SECOND: Final = 10.0
"""Maximum number of membership changes logged per second, one per line. Further changes are only
counted.
"""

LINES_BURST: Final = 200.0
"""Maximum number of membership changes logged in one burst."""


class Journal(Feature):
    """The feature that logs each membership change, and records it in the history."""

    def __init__(self, host: DriverHost, history: History, wall: Callable[[], float]) -> None:
        self._host = host
        self._history = history
        self._wall = wall
        self._lines = TokenBucket(LINES_PER_SECOND, LINES_BURST)
        self._unlogged = 0

    def member_changed(self, event: MemberEvent) -> None:
        """Record and log a change."""
        self._history.record(event, trio.current_time())
        if isinstance(event, MemberFailed | MemberLeft):
            had_room = self._history.record_end(event.member.name, self._wall())
            if not had_room:
                self._host.bump("gone_dropped")
        if not isinstance(event, MemberReaped) and logger.isEnabledFor(logging.INFO):
            self._log(event)

    def _log(self, event: MemberEvent) -> None:
        """Log a membership change, with a rate limit for bursts of thousands of changes."""
        if not self._lines.try_acquire(trio.current_time()):
            self._unlogged += 1
            return
        if self._unlogged:
            logger.info("%d more membership changes were not logged (rate limit)", self._unlogged)
            self._unlogged = 0
        logger.info("%s (%s; %s)", change_of(event), why(event), numbers_of(event))
