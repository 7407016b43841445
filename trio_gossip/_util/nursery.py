"""The nursery for all of a member's tasks, which protects them from Ctrl-C.

Trio raises ``KeyboardInterrupt`` in whichever task is running, and a member that loses a task
cannot drain or leave. If the running code is protected, trio raises it at the main task's next
checkpoint instead, so the member's block ends in order.

Trio decides by the innermost frame of the running task that is marked as protected or unprotected.
A function therefore inherits the protection of its caller, but a task inherits nothing from its
parent. Each task needs a protected frame at its root, unless it is a system task.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Self, TypeVarTuple

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from types import TracebackType

Arguments = TypeVarTuple("Arguments")


class ProtectedNursery:
    """A trio nursery whose tasks Ctrl-C never interrupts. Open it with ``async with``.

    If Ctrl-C interrupts the task that opened it, and nothing else fails, it raises the
    ``KeyboardInterrupt`` without an exception group, so that a plain ``except`` clause catches it.
    """

    def __init__(self) -> None:
        self._manager = trio.open_nursery()
        self._nursery: trio.Nursery  # opened by `__aenter__`

    # Entry and exit are protected as trio's are, since they may run in the program's own task.
    @trio.lowlevel.enable_ki_protection
    async def __aenter__(self) -> Self:
        self._nursery = await self._manager.__aenter__()
        return self

    @trio.lowlevel.enable_ki_protection
    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool | None:
        try:
            return await self._manager.__aexit__(kind, error, traceback)
        except BaseExceptionGroup as group:
            errors = [inner for inner in group.exceptions if not isinstance(inner, trio.Cancelled)]
            is_only_ctrl_c = len(errors) == 1 and isinstance(errors[0], KeyboardInterrupt)
            if not is_only_ctrl_c:
                raise
        raise errors.pop()  # outside the clause, or the group would become its context

    @property
    def cancel_scope(self) -> trio.CancelScope:
        return self._nursery.cancel_scope

    @property
    def child_tasks(self) -> frozenset[trio.lowlevel.Task]:
        return self._nursery.child_tasks

    def start_soon(
        self, function: Callable[[*Arguments], Awaitable[object]], *args: *Arguments
    ) -> None:
        self._nursery.start_soon(_run_protected, function, *args, name=function)

    async def start(self, function: Callable[..., Awaitable[object]], *args: object) -> Any:
        return await self._nursery.start(_run_protected, function, *args, name=function)


@trio.lowlevel.enable_ki_protection
async def _run_protected(
    function: Callable[..., Awaitable[object]], *args: object, **options: object
) -> None:
    await function(*args, **options)
