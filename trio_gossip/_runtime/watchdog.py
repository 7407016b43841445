"""A watchdog for the event loop of an asyncio program.

Such a program's member has its own thread, so it keeps acking pings when the program deadlocks. The
watchdog detects that, for ``/livez`` and for readiness.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    Poll = Callable[[Callable[[], bool]], Awaitable[None]]

WATCHDOG_SECONDS: Final = 1.0
"""Seconds between two checks of the program's event loop."""


async def poll_in_task(condition: Callable[[], bool]) -> None:
    """Evaluate a condition once a second, and return when it is true."""
    while True:
        await trio.sleep(WATCHDOG_SECONDS)
        if condition():
            return


class LoopWatchdog:
    """A check of whether the program's event loop still runs callbacks.

    Attributes:
        schedule: Schedules a callback in that loop from any thread. None if the program has no
            separate loop: it runs on trio beside its member, or in threads.
    """

    def __init__(self) -> None:
        self.schedule: Callable[[Callable[[], None]], object] | None = None
        self._pending: trio.Event | None = None
        """Set when the loop has run the latest callback of :meth:`responds_within`."""
        self._is_owed = False
        """Whether the loop has yet to run the callback of the routine check, once a second."""

    async def responds_within(self, seconds: float) -> bool:
        """Return whether the loop runs a callback in time. At most one is ever pending."""
        if self.schedule is None:
            await trio.lowlevel.checkpoint()
            return True
        if self._pending is None or self._pending.is_set():
            token = trio.lowlevel.current_trio_token()
            event = trio.Event()
            self._pending = event

            def respond() -> None:
                with suppress(trio.RunFinishedError):
                    token.run_sync_soon(event.set)

            with suppress(RuntimeError):  # the loop is closed, and never responds
                self.schedule(respond)
        with trio.move_on_after(seconds):
            await self._pending.wait()
            return True
        return False

    async def wait_hung(self, seconds: float, poll: Poll) -> None:
        """Wait until the loop has not responded for ``seconds``.

        ``poll`` works like :func:`poll_in_task`. If it uses another thread, a healthy loop never
        wakes the member.
        """
        while True:
            await poll(self._check_again)
            if await self.is_hung_for(max(0.0, seconds - WATCHDOG_SECONDS)):
                return

    def _check_again(self) -> bool:
        """Start a routine check, or return True if the loop has not answered the last one."""
        if self._is_owed:
            return True
        if self.schedule is not None:
            self._is_owed = True
            with suppress(RuntimeError):  # the loop is closed, and never responds
                self.schedule(self._answer_check)
        return False

    def _answer_check(self) -> None:
        self._is_owed = False

    async def is_hung_for(self, seconds: float) -> bool:
        """Return False as soon as the loop responds, or True after about ``seconds``."""
        if await self.responds_within(seconds):
            return False
        # After a pause of the whole process the deadline has passed, but the loop is healthy. So
        # it gets a second chance.
        return not await self.responds_within(WATCHDOG_SECONDS)
