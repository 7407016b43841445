"""A request to stop, which cancels the scopes that were opened for it."""

from __future__ import annotations

from weakref import WeakSet

import trio


class StopRequest:
    """Cancels interruptible work once somebody asks to stop.

    Attributes:
        asked: set by the first request.
    """

    def __init__(self) -> None:
        self.asked = trio.Event()
        self._asked_at = 0.0
        self._scopes: WeakSet[trio.CancelScope] = WeakSet()

    def ask(self) -> None:
        """Set :attr:`asked` and cancel all interruptible scopes."""
        if not self.asked.is_set():
            self._asked_at = trio.current_time()
        self.asked.set()
        for scope in self._scopes:
            scope.cancel()

    def interruptible(self) -> trio.CancelScope:
        """Return a scope that a request to stop cancels. Enter it at once."""
        scope = trio.CancelScope()
        self._scopes.add(scope)
        if self.asked.is_set():
            scope.cancel()
        return scope
