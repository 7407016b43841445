"""The watch on a member's thread that has to wait for the GIL behind the program's other threads.

The thread gives the GIL up at each system call, and a ping takes several. Each time, it may then
wait one switch interval for every thread that computes. Under a CPU limit those intervals stretch,
until peers declare the member failed. A shorter interval costs the other threads little.
"""

from __future__ import annotations

import math
import sys
from typing import Final
from weakref import WeakSet

import trio

from trio_gossip._util.fork import call_in_children
from trio_gossip._util.logs import get_logger
from trio_gossip._util.real_clock import unpatched_time

logger = get_logger("trio_gossip.outside.thread")

CHECK_SECONDS: Final = 1.0
"""Seconds between two checks of how late a member's own thread wakes up."""

LATE_SECONDS: Final = 0.3
"""Seconds by which that thread must be late, while other threads compute, to count as starved."""

SHORT_INTERVAL: Final = 0.0002
"""The interpreter's switch interval in seconds while a member's thread is starved. It is used only
if the program has left the interval at its default.
"""

CALM_SECONDS: Final = 60.0
"""Seconds in which the other threads have hardly computed, after which the default is restored."""

_DEFAULT_INTERVAL: Final = 0.005
_BUSY_SHARE: Final = 0.02
_WARNING_SECONDS: Final = 600.0


class GilWatch:
    """The state machine that shortens the switch interval, and warns."""

    def __init__(self) -> None:
        self._restore_at = math.inf
        self._warn_at = -math.inf
        self._was_late = False
        _watches.add(self)

    async def run(self) -> None:
        """Check the current thread until cancelled."""
        try:
            while True:
                began, used = trio.current_time(), _used_by_other_threads()
                await trio.sleep(CHECK_SECONDS)
                now = trio.current_time()
                self.check(now, now - began, _used_by_other_threads() - used)
        finally:
            self.restore()

    def check(self, now: float, seconds: float, used: float) -> None:
        """Judge a sleep that took ``seconds``, in which other threads ``used`` that much CPU."""
        is_busy = used > _BUSY_SHARE * seconds  # otherwise the whole process was paused
        is_late = is_busy and seconds > CHECK_SECONDS + LATE_SECONDS
        if is_late and _has_interval(_DEFAULT_INTERVAL):
            sys.setswitchinterval(SHORT_INTERVAL)
            self._restore_at = now
            logger.info("other threads keep this member waiting; shortening the switch interval")
        elif is_late and self._was_late and now >= self._warn_at:
            self._warn_at = now + _WARNING_SECONDS
            logger.warning(
                "this member's thread woke %.1f s late, while other threads of the process used"
                " %.0f %% of a core; it may be declared failed. Raise the CPU limit, compute in"
                ' fewer threads or in other processes, or use profile="safe"',
                seconds - CHECK_SECONDS,
                100 * used / seconds,
            )
        self._was_late = is_late
        if is_busy and self._restore_at < math.inf:
            self._restore_at = now + CALM_SECONDS
        elif now >= self._restore_at:
            self.restore()

    def restore(self) -> None:
        """Restore the default interval, if this watch has shortened it."""
        if self._restore_at < math.inf and _has_interval(SHORT_INTERVAL):
            sys.setswitchinterval(_DEFAULT_INTERVAL)
        self._restore_at = math.inf


_watches: Final[WeakSet[GilWatch]] = WeakSet()


def _restore_in_child() -> None:
    """Restore the interval, since a forked child lacks the threads that would do so."""
    for watch in _watches:
        watch.restore()


call_in_children(_restore_in_child)


def _has_interval(seconds: float) -> bool:
    return math.isclose(sys.getswitchinterval(), seconds, rel_tol=0.01)


def _used_by_other_threads() -> float:
    used: float = unpatched_time.process_time() - unpatched_time.thread_time()
    return used
