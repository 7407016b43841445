"""The places at which the tasks of programs wait. Random faults aim at these if no line comes."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import trio

from trio_gossip.testing.kit.loop import VirtualLoop
from trio_gossip.testing.kit.tasks import CURRENT_PROCESS

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from types import CodeType

Stack: TypeAlias = "tuple[tuple[CodeType, int], ...]"
"""The function and the line of each of a task's awaits in the program, the outermost first."""

_LIBRARIES: Final = frozenset(
    {"anyio", "asyncio", "contextlib", "trio", "trio_gossip", "trio_gossip_transports"}
)


class _Watcher(trio.abc.Instrument):
    def __init__(self, listener: Callable[[str, Stack], None]) -> None:
        self._listener = listener

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if (process := task.context.get(CURRENT_PROCESS)) is not None:
            self.tell(process.name, task.coro)

    def tell(self, name: str, coroutine: Any) -> None:
        stack: list[tuple[CodeType, int]] = []
        while (frame := getattr(coroutine, "cr_frame", None)) is not None:
            if frame.f_globals.get("__name__", "").partition(".")[0] not in _LIBRARIES:
                stack.append((frame.f_code, frame.f_lineno))
            coroutine = coroutine.cr_await
        if stack:  # the member's own tasks have none
            self._listener(name, tuple(stack))


@contextmanager
def watching_steps(listener: Callable[[str, Stack], None]) -> Generator[None]:
    """Pass on the name of a process and the stack of its task, whenever one begins to wait."""
    watcher = _Watcher(listener)
    clock = trio.lowlevel.current_clock()
    if isinstance(clock, VirtualLoop):
        clock.after_step = watcher.tell
        try:
            yield
        finally:
            clock.after_step = None
    else:
        trio.lowlevel.add_instrument(watcher)
        try:
            yield
        finally:
            trio.lowlevel.remove_instrument(watcher)
