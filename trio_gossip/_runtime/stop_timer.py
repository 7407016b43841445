"""The time limit for calls that wait for a member which has stopped.

A stopped member waits for its tasks, and then wakes the waiting calls. That order gives the error
that has stopped the member the time to cancel those calls, so that they raise no error beside it.

But those tasks include the program's handlers and jobs, and the cleanup of one of them may itself
be waiting for the member. So if the tasks take long, this timer wakes the calls first. The tasks
are awaited either way.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip._util.nursery import ProtectedNursery

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable

WAKE_SECONDS: Final = 0.5
"""Seconds after a member's stop at which every call that waits for the member ends, even if a
handler or job is still cleaning up.
"""


class StopTimer:
    """The timer that wakes a stopped member's calls. Get one from :func:`open_stop_timer`."""

    def __init__(
        self,
        nursery: ProtectedNursery,
        wake_calls: Callable[[], None],
        block: trio.CancelScope | None,
    ) -> None:
        self._nursery = nursery
        self._wake_calls = wake_calls
        self._block = block
        # A cancellation is the usual way to stop a member, and must not stop the timer too.
        self._scope = trio.CancelScope(shield=True)

    def start(self, *, ends_block: bool) -> None:
        """Start the timer. ``ends_block`` says that the stop will surely end the block."""
        self._nursery.start_soon(self._run, ends_block)

    def cancel(self) -> None:
        """Stop the timer, because nothing delays the usual wake-up any more."""
        self._scope.cancel()

    async def _run(self, ends_block: bool) -> None:
        with self._scope:
            await trio.sleep(WAKE_SECONDS)
            if ends_block and self._block is not None:
                # The member's error would cancel the block, but is held up by the slow task. If a
                # call in the block were woken first, it would raise a second error beside that one.
                self._block.cancel()
            self._wake_calls()


@asynccontextmanager
async def open_stop_timer(
    wake_calls: Callable[[], None], block: trio.CancelScope | None
) -> AsyncGenerator[StopTimer]:
    """Provide the timer for a member that runs inside this context manager.

    Args:
        wake_calls: Ends the member's iterators, and wakes its waiting calls.
        block: The scope around the program's ``async with`` block, if the member has one.
    """
    try:
        async with ProtectedNursery() as nursery:
            timer = StopTimer(nursery, wake_calls, block)
            try:
                yield timer
            finally:
                timer.cancel()
    except BaseExceptionGroup as group:
        raise_unwrapped(group)
