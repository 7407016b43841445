"""RPC handlers in another event loop or a worker thread, for which no trio task has to wait."""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextvars import copy_context
from typing import TYPE_CHECKING, Any

import trio

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextvars import Context


def as_exception(error: BaseException) -> Exception:
    """Return a function's error, wrapped if it would stop the member, as SystemExit would."""
    if isinstance(error, Exception):
        return error
    wrapper = RuntimeError(f"the function raised {error!r}")
    wrapper.__cause__ = error
    return wrapper


class ForeignCall(ABC):
    """One call of a function outside trio. Its methods are for the member's thread."""

    @property
    @abstractmethod
    def has_outcome(self) -> bool:
        """Return whether the function ended before a cancellation could reach it."""

    @abstractmethod
    def result(self) -> Any:
        """Return the function's result, or raise its error as an ``Exception``."""

    @abstractmethod
    def cancel(self) -> None:
        """Cancel the call in its loop, or abandon its thread. Its end is still reported."""

    @abstractmethod
    async def wait_ended(self) -> None:
        """Wait until the end is reported or the other loop has stopped, even when cancelled."""


class ForeignFunction:  # no ABC, because each call tests for this class, and that would be slow
    """A function that runs in another event loop or a worker thread. A trio task may await it."""

    @property
    @abstractmethod
    def is_available(self) -> bool:
        """Return whether the function can still run, which it cannot in a closed event loop."""

    @abstractmethod
    def start(
        self,
        context: Context,
        on_end: Callable[[], None],
        *args: Any,
        check: Callable[[], None] | None = None,
    ) -> ForeignCall:
        """Start a call in a context. ``on_end`` is called later, once, in this thread.

        ``check`` runs in a handler's thread just before the handler, and may raise in its place.
        """

    async def __call__(self, *args: Any) -> Any:
        """Run a call to its end, and cancel it when the caller is cancelled.

        As under trio, a function that ends before the cancellation reaches it keeps its outcome.
        """
        if not self.is_available:
            raise RuntimeError("the event loop is closed")
        ended = trio.Event()
        call = self.start(copy_context(), ended.set, *args)
        try:
            await ended.wait()
        except trio.Cancelled:
            call.cancel()
            await call.wait_ended()
            if not call.has_outcome:
                raise
        return call.result()
