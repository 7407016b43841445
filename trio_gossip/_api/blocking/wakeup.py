"""Futures that resume an asyncio task directly from a mailbox, which saves a pass of the loop."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextvars import Context

    from trio_gossip._api.blocking.mailbox import Post

R = TypeVar("R")


class Wakeup(asyncio.Future[None]):
    """A future that a single task awaits. Cancellation works as for any other future."""

    # One is made for each call and message, so there is no __init__ and the pair is a plain tuple.
    _waiter: tuple[Callable[[Any], object], Context] | None = None
    """The callback that resumes the task, and the context in which it must run."""

    def add_done_callback(
        self, fn: Callable[[Any], object], /, *, context: Context | None = None
    ) -> None:
        """Keep the callback with which the task resumes, for :meth:`wake` or :meth:`cancel`."""
        if context is None:  # a task always passes its context
            super().add_done_callback(fn)
        else:
            self._waiter = fn, context

    def cancel(self, msg: object = None) -> bool:
        """Cancel the future, and let the loop resume the task."""
        waiter, self._waiter = self._waiter, None
        if waiter is not None:
            resume, context = waiter
            super().add_done_callback(resume, context=context)
        return super().cancel(msg)

    def wake(self) -> None:
        """Run the task's next step now. Only a callback of its loop may call this, not a task."""
        waiter, self._waiter = self._waiter, None
        if waiter is not None:
            resume, context = waiter
            self.set_result(None)
            context.run(resume, self)
        else:  # the task is not awaiting this yet, or has been cancelled
            finish(self)


def finish(future: asyncio.Future[None]) -> None:
    """Complete a future, unless it was cancelled."""
    if not future.done():
        future.set_result(None)


class LoopResult(Generic[R]):
    """The outcome of a call, set by the member's thread and read by one task. It needs no lock.

    Attributes:
        wakeup: A future that is done when ``post`` has brought the outcome to the task's loop.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, post: Post) -> None:
        self.wakeup = Wakeup(loop=loop)
        self._post = post
        self._value: R  # set by `set_result`
        self._error: BaseException | None = None
        self._is_set = False
        """Whether the member's thread has set the outcome."""
        self._has_arrived = False
        """Whether the loop has heard of the outcome, so that no further wake-up will come."""

    def done(self) -> bool:
        return self._is_set

    def set_result(self, result: R, /) -> None:
        self._value = result
        self._report()

    def set_exception(self, exception: BaseException, /) -> None:
        self._error = exception
        self._report()

    def _report(self) -> None:
        self._is_set = True
        try:
            self._post(self._arrive)
        except RuntimeError:  # the loop is closed
            return

    def _arrive(self) -> None:
        self._has_arrived = True
        self.wakeup.wake()

    async def wait_again(self) -> None:
        """Wait for the outcome after ``wakeup`` was cancelled, and drop its error."""
        if not self._has_arrived:
            self.wakeup = Wakeup()
            await self.wakeup
        self._error = None  # a cycle through the traceback would keep the payload alive

    def result(self) -> R:
        if self._error is None:
            return self._value
        try:
            raise self._error
        finally:
            self._error = None  # a cycle through the traceback would keep the payload alive
