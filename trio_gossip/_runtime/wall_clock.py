"""A member's wall clock, which may be virtual, and may be set while the member runs."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

import trio

from trio_gossip._util import real_clock

VIRTUAL_WALL: Final = 1_700_000_000.0
"""Unix time at which the wall clock starts in virtual time: a run must not depend on the date."""

CLOCK_STEP: Final = 0.5
"""Seconds by which the wall clock must jump, in either direction, to count as having been set."""

HOST_CLOCK: Final[ContextVar[Callable[[], float] | None]] = ContextVar("host clock", default=None)
"""The wall clock (Unix seconds) of the members that are opened in this context. The test kit gives
each simulated host its own clock.
"""


def _wall_clock() -> Callable[[], float]:
    """Return this context's wall clock, else a virtual one in virtual time, else the system's."""
    given = HOST_CLOCK.get()
    if given is not None:
        return given
    testing = sys.modules.get("trio.testing")  # a MockClock requires this module
    if testing and isinstance(trio.lowlevel.current_clock(), testing.MockClock):
        now = trio.lowlevel.current_clock().current_time  # this works in other threads too
        return lambda: VIRTUAL_WALL + now()
    return real_clock.wall


class WallClock:
    """A wall clock that notices when it is set. ``read`` returns the Unix time in seconds."""

    def __init__(self) -> None:
        self.read = _wall_clock()
        self._ahead = self.read() - trio.current_time()
        """Seconds by which the wall clock is ahead of trio's. Only setting it changes that much."""
        self._is_set = False

    def read_ms(self) -> float:
        """Return the Unix time in milliseconds, for a timestamp."""
        wall = self.read()
        jump = wall - trio.current_time() - self._ahead
        if abs(jump) > CLOCK_STEP:
            self._is_set = True
        return 1000.0 * wall

    def was_set(self) -> bool:
        """Return whether the clock was set since the last call.

        This includes a clock that has since been set back, because state may have been written in
        the meantime.
        """
        self.read_ms()
        was_set = self._is_set
        self._is_set = False
        if was_set:
            self._ahead = self.read() - trio.current_time()
        return was_set
