"""Time slices, so that the program's work on a backlog does not keep its event loop from turning.

The work for one item may take any time, so a checkpoint after some number of items bounds nothing.
In virtual time there are no slices: a run must not depend on the speed of the machine.

Each reader measures only its own time, so several can hold the loop for one slice each.
"""

from __future__ import annotations

import math
import sys
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._util.real_clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable

SLICE_SECONDS: Final = 0.05
"""Seconds after which the reader of a backlog lets the other tasks of its event loop run."""


class VirtualClock(trio.abc.Clock):
    """The base class of a clock on which work takes no time, as on trio's ``MockClock``."""


def is_time_virtual() -> bool:
    """Return whether this thread runs trio with a clock on which work takes no time."""
    if not trio.lowlevel.in_trio_run():
        return False
    clock = trio.lowlevel.current_clock()
    testing = sys.modules.get("trio.testing")  # a MockClock requires this module
    if testing is not None and isinstance(clock, testing.MockClock):
        return True
    return isinstance(clock, VirtualClock)


def slice_seconds() -> float:
    """Return the length of a slice in this thread's loop, for work that contains no checkpoint."""
    return math.inf if is_time_virtual() else SLICE_SECONDS


def _call_soon(callback: Callable[[], None]) -> None:
    """Run a callback when the current task's event loop next turns."""
    if trio.lowlevel.in_trio_task():
        trio.lowlevel.current_trio_token().run_sync_soon(callback)
    else:  # a program on trio should not have to import asyncio
        sys.modules["asyncio"].get_running_loop().call_soon(callback)


class TimeSlice:
    """A check of whether the reader of one backlog holds its loop, on trio or asyncio.

    The time alone does not tell, because the reader may have awaited something else between two
    items. A needless checkpoint would harm it: a poll under ``asyncio.timeout(0)`` would never get
    an item. So halfway through a slice, the loop is given a callback, and the slice is spent only
    if that has not run by its end.

    Attributes:
        check_at: The time on ``monotonic`` before which :meth:`check_spent` returns False. The
            readers of topics and streams compare it first, which saves a call for each item.
    """

    __slots__ = ("_is_turn_owed", "check_at")

    def __init__(self) -> None:
        self.check_at = monotonic() + SLICE_SECONDS / 2
        self._is_turn_owed = False

    def check_spent(self) -> bool:
        """Return whether the caller must let the loop turn now. That begins the next slice."""
        if monotonic() < self.check_at:
            return False
        self.check_at = monotonic() + SLICE_SECONDS / 2
        if is_time_virtual():
            return False
        if self._is_turn_owed:
            self._is_turn_owed = False  # a loop that has been closed never runs the callback
            return True
        self._is_turn_owed = True
        _call_soon(self._on_turn)
        return False

    def _on_turn(self) -> None:
        self._is_turn_owed = False
