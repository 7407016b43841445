"""The outcome of a call for which one thread waits, at the cost of a single lock."""

from __future__ import annotations

import threading
from typing import Generic, TypeVar

R = TypeVar("R")


class ThreadResult(Generic[R]):
    """The outcome of a call, set once by the member's thread and read by one other thread.

    Its methods are those of :class:`concurrent.futures.Future`, whose support for several waiters
    and for callbacks costs a tenth of the caller's time in a short RPC.
    """

    def __init__(self) -> None:
        self._value: R  # set by `set_result`
        self._error: BaseException | None = None
        self._is_set = False
        self._pending = threading.Lock()
        """Held until the outcome is set. The reader waits by acquiring it."""
        self._pending.acquire()

    def done(self) -> bool:
        """Return whether the outcome is set."""
        return self._is_set

    def set_result(self, result: R, /) -> None:
        """Set the value, and wake the reader."""
        self._value = result
        self._report()

    def set_exception(self, exception: BaseException, /) -> None:
        """Set the error, and wake the reader."""
        self._error = exception
        self._report()

    def _report(self) -> None:
        self._is_set = True  # first, so that a reader which has the lock never waits for it again
        self._pending.release()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Wait for the outcome, and return its error if it has one.

        Raises:
            TimeoutError: The outcome was not set within ``timeout`` seconds.
        """
        if not self._is_set:
            seconds = -1 if timeout is None else max(timeout, 0.0)  # for a lock, -1 is no limit
            if not self._pending.acquire(timeout=seconds):
                raise TimeoutError
        return self._error

    def result(self, timeout: float | None = None) -> R:
        """Wait as :meth:`exception` does, and return the value or raise the error."""
        error = self.exception(timeout)
        if error is None:
            return self._value
        try:
            raise error
        finally:
            del error, self  # the traceback holds this frame, which must not hold the error
