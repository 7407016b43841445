"""The outcome of a call for which one thread waits, at the cost of a single lock."""

from __future__ import annotations

import threading
from concurrent.futures import InvalidStateError
from typing import TYPE_CHECKING, Generic, TypeVar

from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from collections.abc import Callable

R = TypeVar("R")

logger = get_logger("trio_gossip.outside.thread")


class ThreadResult(Generic[R]):
    """The outcome of a call, which is set once, and for which at most one thread waits.

    Its methods are those of :class:`concurrent.futures.Future`, but setting it never waits for the
    reader. A signal handler that raises, as Ctrl-C does, can leave the lock of a ``Future`` or an
    ``Event`` held, and the member's thread would then wait for it for ever. A ``Future`` also costs
    a tenth of the caller's time in a short RPC.
    """

    def __init__(self) -> None:
        self._value: R  # set by `set_result`
        self._error: BaseException | None = None
        self._is_set = False
        self._pending = threading.Lock()
        """Held until the outcome is set. The reader waits by acquiring it."""
        self._pending.acquire()
        self._callbacks: list[Callable[[ThreadResult[R]], object]] = []
        """The callbacks that have yet to run. The thread that removes one calls it."""

    def done(self) -> bool:
        return self._is_set

    def set_result(self, result: R, /) -> None:
        if self._is_set:
            raise InvalidStateError
        self._value = result
        self._report()

    def set_exception(self, exception: BaseException, /) -> None:
        if self._is_set:
            raise InvalidStateError
        self._error = exception
        self._report()

    def _report(self) -> None:
        self._is_set = True  # first, so that a reader which has the lock never waits for it again
        self._pending.release()
        while self._callbacks:
            try:
                callback = self._callbacks.pop(0)
            except IndexError:  # the thread that has just added it was faster
                return
            try:
                callback(self)
            except Exception:  # it would end the member
                logger.exception("the callback of a call has raised an error")

    def add_done_callback(self, callback: Callable[[ThreadResult[R]], object]) -> None:
        """Call a function with this object once the outcome is set, or now if it is."""
        self._callbacks.append(callback)  # before the check, so that one of the threads finds it
        if not self._is_set:
            return
        try:
            self._callbacks.remove(callback)
        except ValueError:  # the thread that has set the outcome was faster
            return
        callback(self)

    def wait(self, timeout: float | None = None) -> bool:
        """Wait for the outcome, and return whether it was set within ``timeout`` seconds."""
        if self._is_set:
            return True
        seconds = -1 if timeout is None else max(timeout, 0.0)  # for a lock, -1 is no limit
        self._pending.acquire(timeout=seconds)
        # Not the lock's answer: after a timeout, the outcome can be set before this thread runs.
        return self._is_set

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if not self.wait(timeout):
            raise TimeoutError
        return self._error

    def discard_error(self) -> None:
        """Drop the error once its reader is done with it. The call still counts as failed.

        Its traceback refers to this object, and that cycle would keep the call's arguments.
        """
        if self._error is not None:
            self._error = InvalidStateError("the call's error has been discarded")

    def result(self, timeout: float | None = None) -> R:
        error = self.exception(timeout)
        if error is None:
            return self._value
        try:
            raise error
        finally:
            del error, self  # the traceback holds this frame, which must not hold the error
