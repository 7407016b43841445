"""The deadline of a call, which tells a timeout from a cancellation by the program."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from trio_gossip._model.errors import CallTimeoutError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from trio_gossip._runtime.host import DriverHost


class Deadline:
    """The time at which a call ends, with all its attempts.

    Args:
        explain: Returns a likely cause of the timeout, which overrides ``cause`` unless empty.

    Attributes:
        is_counted: Whether the timeout has been counted. A call may wait at several members.
        unresponsive: The member that owed a response when the deadline passed.
        cause: A likely cause of the timeout for its message, or an empty string.
    """

    def __init__(self, name: str, seconds: float, explain: Callable[[], str] | None = None) -> None:
        self._name = name
        self._explain = explain
        self.seconds = seconds
        self.at = trio.current_time() + seconds
        self.is_counted = False
        self.unresponsive: str | None = None
        self.cause = ""

    def error(self) -> CallTimeoutError:
        text = f"the call {self._name!r} did not end within {self.seconds:g} s"
        if self.unresponsive is not None:  # a routed call does not otherwise show whose log to read
            text = f"{self.unresponsive}: {text}"
        explanation = "" if self._explain is None else self._explain()
        cause = explanation or self.cause
        return CallTimeoutError(f"{text}: {cause}" if cause else text)

    async def limit(self, call: Awaitable[bytes]) -> bytes:
        """Await a call, and raise CallTimeoutError at the deadline."""
        with trio.CancelScope(deadline=self.at):
            return await call
        raise self.error()


class DeadlineTimer:
    """One timer for all open calls that have no task to cancel.

    It is not reset when a call ends, so a call that ends in time rarely wakes a task.
    """

    def __init__(self, host: DriverHost) -> None:
        self._host = host
        self._callbacks: dict[Deadline, Callable[[], None]] = {}
        self._sleep: trio.CancelScope | None = None
        """The scope in which the timer's task sleeps, or None if there is no such task."""

    def add(self, deadline: Deadline, callback: Callable[[], None]) -> None:
        """Call a function at a deadline, unless that is discarded first."""
        self._callbacks[deadline] = callback
        if self._sleep is None:
            self._sleep = trio.CancelScope()  # stands in until the task runs, so only one starts
            self._host.nursery.start_soon(self._run)
        elif deadline.at < self._sleep.deadline:
            self._sleep.deadline = deadline.at

    def discard(self, deadline: Deadline) -> None:
        self._callbacks.pop(deadline, None)

    async def _run(self) -> None:
        while self._callbacks:
            earliest = min(deadline.at for deadline in self._callbacks)
            with trio.move_on_at(earliest) as self._sleep:
                await trio.sleep_forever()
            now = trio.current_time()
            due = [deadline for deadline in self._callbacks if deadline.at <= now]
            for deadline in due:
                self._callbacks.pop(deadline)()
        self._sleep = None
