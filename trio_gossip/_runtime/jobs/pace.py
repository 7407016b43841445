"""The limit on the calls that work at once, when a member has many jobs.

Trio runs all tasks that are ready before it looks at a socket again, so thousands of calls that
wake together would stall the member. And a record counts as acknowledged only when a peer has
caught up with the whole table, so none of them could run before all were announced.
"""

from __future__ import annotations

import math
from typing import Final

import trio

PLACES_MAX: Final = 128
"""Maximum number of a member's jobs of one kind that are being started at once. Further jobs wait
in line. A function that is running does not count.
"""

KEEP_SECONDS: Final = 2.0
"""Seconds after which a job that waits for other members no longer holds up the next in line."""

MANY_JOBS: Final = 8192
"""Number of jobs on one member above which it logs a warning. A pass of Python's garbage collector
can then stall the process for a second, and runs that are due together start seconds apart.
"""


class PlaceInLine:
    """One call's place among the ``PLACES_MAX`` calls that may work at once."""

    __slots__ = ("_line", "_until")

    def __init__(self, line: trio.Semaphore) -> None:
        self._line = line
        self._until: float | None = None
        """The time until which the call may keep its place, or None while it has none."""

    async def take(self) -> None:
        """Wait for a place, unless the call has one.

        This yields while it has the place, so each place serves one call in a pass of trio's loop.
        """
        if self._until is None:
            await self._line.acquire()
            self._until = trio.current_time() + KEEP_SECONDS

    def keep(self) -> float:
        """Leave the place if its time is over, and return the seconds until the next check."""
        if self._until is not None and (left := self._until - trio.current_time()) > 0:
            return left
        self.leave()
        return math.inf

    def leave(self) -> None:
        """Pass the place on, if the call has one."""
        if self._until is not None:
            self._until = None
            self._line.release()
