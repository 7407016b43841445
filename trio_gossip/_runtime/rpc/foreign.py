"""RPC handlers that run in another event loop, so that no trio task has to wait for them."""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextvars import copy_context
from typing import TYPE_CHECKING, Any

import trio

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextvars import Context


class ForeignCall(ABC):
    """One call of a function in another event loop. Its methods are for the member's thread."""

    @property
    @abstractmethod
    def has_outcome(self) -> bool:
        """Return whether the function ended before a cancellation could reach it."""

    @abstractmethod
    def result(self) -> Any:
        """Return the function's result, or raise its error as an ``Exception``."""

    @abstractmethod
    def cancel(self) -> None:
        """Ask the other loop to cancel the call. Its end is still reported."""

    @abstractmethod
    async def wait_ended(self) -> None:
        """Wait until the end is reported or the other loop has stopped, even when cancelled."""


class ForeignFunction(ABC):
    """A function that runs in another event loop. A trio task may also await it."""

    @property
    @abstractmethod
    def is_available(self) -> bool:
        """Return whether the function's event loop can still run it."""

    @abstractmethod
    def start(self, context: Context, on_end: Callable[[], None], *args: Any) -> ForeignCall:
        """Start a call in a context. ``on_end`` is called later, once, in this thread."""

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
