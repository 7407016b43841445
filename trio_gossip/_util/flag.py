"""An event for which the program's threads wait, and which the member's thread sets."""

from __future__ import annotations

import threading
from contextlib import suppress


class Flag:
    """A :class:`threading.Event` that cannot be cleared, and whose ``set`` never waits.

    An exception from a signal handler can leave the lock of an ``Event`` held by a waiter.
    """

    def __init__(self) -> None:
        self._is_set = False
        self._waiters: list[threading.Lock] = []
        """A held lock for each waiting thread, which waits by acquiring it again."""

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        """Set the flag, and wake all waiters."""
        self._is_set = True  # first, so that a waiter that is missing from the copy sees it
        for waiter in self._waiters.copy():
            with suppress(RuntimeError):  # an earlier call has released it
                waiter.release()

    def wait(self, seconds: float | None) -> bool:
        """Wait until the flag is set, at most for ``seconds``, and return whether it is."""
        waiter = threading.Lock()
        waiter.acquire()
        self._waiters.append(waiter)
        try:
            if not self._is_set:
                # For a lock, -1 is no limit.
                waiter.acquire(timeout=-1 if seconds is None else max(0.0, seconds))
        finally:
            self._waiters.remove(waiter)
        return self._is_set
