"""A stop request that cancels the scopes opened for it."""

from __future__ import annotations

from weakref import WeakSet

import trio


class StopRequest:
    """A flag that cancels interruptible work when a stop is requested.

    Attributes:
        asked: An event that the first request sets.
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
        """Return a scope that a stop request cancels. The caller must enter it immediately."""
        scope = trio.CancelScope()
        self._scopes.add(scope)
        if self.asked.is_set():
            scope.cancel()
        return scope
