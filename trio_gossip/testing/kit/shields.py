"""The end of a killed process's shielded work, which trio's cancellation does not reach."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

_FIRST_DELAY: Final = 1e-6
"""Virtual seconds that a cleanup keeps its shield. A cleanup that takes no time must complete:
``trio.Condition.wait`` takes its lock back in one, and the lock's release would raise otherwise.
"""

_LONGEST_DELAY: Final = 0.01
"""Virtual seconds between two removals for a process that lingers, as in a wait for a thread."""


def remove_shields(scopes: list[trio.CancelScope]) -> bool:
    """Unshield all scopes within the given ones, and return whether any of them is still open.

    trio has no public list of nested scopes. Without its private names, this returns False.
    """
    roots: list[Any] = scopes
    try:
        statuses = [root._cancel_status for root in roots if root._cancel_status is not None]
        is_open = bool(statuses)
        while statuses:
            status = statuses.pop()
            status._scope.shield = False
            statuses.extend(status.children)
    except AttributeError:
        return False
    return is_open


async def wait_unshielding(
    wait_ended: Callable[[], Awaitable[None]], scopes: list[trio.CancelScope]
) -> None:
    """Wait for a killed process, and end what waits behind a shield in its cancelled scopes."""
    has_ended = False
    try:
        with trio.move_on_after(_FIRST_DELAY):
            await wait_ended()
            has_ended = True
    finally:
        if not has_ended:
            # In another task, because the caller is cancelled if it has killed its own process.
            trio.lowlevel.spawn_system_task(_keep_removing_shields, scopes)
    if not has_ended:
        await wait_ended()


async def _keep_removing_shields(scopes: list[trio.CancelScope]) -> None:
    """Remove shields until the scopes have ended, since each cleanup may enter a new one."""
    delay = _FIRST_DELAY
    await trio.sleep(delay)
    while remove_shields(scopes):
        await trio.sleep(delay)
        delay = min(2 * delay, _LONGEST_DELAY)
