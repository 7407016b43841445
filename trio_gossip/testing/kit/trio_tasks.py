"""The trio tasks of a simulated process, which are paused and killed together.

trio cannot suspend a task from outside. So an instrument wraps the coroutine of each new task of a
process, and the wrapper puts off the task's next step while the process is paused.
"""
# ruff: noqa: D102 - the methods of TrioTasks are described in Tasks

from __future__ import annotations

import time
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, cast

import trio

from trio_gossip._model.errors import ClusterStoppedError
from trio_gossip._util.coroutine_proxy import CoroutineProxy
from trio_gossip.testing.kit.loop import POLL_INTERVAL, THREAD_WAIT
from trio_gossip.testing.kit.tasks import CURRENT_PROCESS, Tasks
from trio_gossip.testing.kit.trio_threads import waiting_for_threads
from trio_gossip.testing.kit.wire import Gate

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from trio_gossip._runtime.harness import Work

_GATE: Final[ContextVar[Gate | None]] = ContextVar("gate", default=None)


class _Pausable(CoroutineProxy[Any]):
    """A task's coroutine that takes no step while a gate is shut."""

    def __init__(self, task: trio.lowlevel.Task, gate: Gate) -> None:
        super().__init__(task.coro)
        self._task = task
        self.gate = gate
        self._put_off: list[Any] = []

    def _is_stopped(self) -> bool:
        return self.gate.is_shut

    def send(self, value: Any) -> Any:
        value = self._put_off.pop() if self._put_off else value
        if not self._is_stopped():
            return super().send(value)
        self._put_off.append(value)
        self.gate.stopped_tasks.append(self._task)
        # A timeout is a cancellation, and a paused process must notice it only when it resumes.
        waiting = trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.FAILED)  # noqa: ASYNC105 - stepped below
        try:
            return waiting.send(None)
        finally:
            waiting.close()


class _PausableTree(_Pausable):
    """The coroutine of a handler or job without a program, or of a task in one of its nurseries.

    A context variable would also reach the tasks that it starts elsewhere, such as those of another
    member that it restarts.
    """

    def __init__(self, task: trio.lowlevel.Task, gate: Gate, root: trio.lowlevel.Task) -> None:
        super().__init__(task, gate)
        self.tree = gate, root

    def _is_stopped(self) -> bool:
        gate, root = self.tree
        # `Nursery.start` may have moved the task out of the tree in which it began.
        return gate.is_shut and (self._task is root or _encloses(root, self._task.parent_nursery))


class _Pauser(trio.abc.Instrument):
    def task_spawned(self, task: trio.lowlevel.Task) -> None:
        if (gate := task.context.get(_GATE)) is not None:
            task.coro = cast("Any", _Pausable(task, gate))


class _TreePauser(trio.abc.Instrument):
    def task_spawned(self, task: trio.lowlevel.Task) -> None:
        assert task.parent_nursery is not None, "only trio's first task has no parent"
        if (tree := getattr(task.parent_nursery.parent_task.coro, "tree", None)) is not None:
            task.coro = cast("Any", _PausableTree(task, *tree))


_PAUSER: Final = _Pauser()
_TREE_PAUSER: Final = _TreePauser()


def pause_with(gate: Gate) -> None:
    """Make the current task, and all that it starts from now on, stop while a gate is shut."""
    trio.lowlevel.add_instrument(_PAUSER)
    _GATE.set(gate)
    _PAUSER.task_spawned(trio.lowlevel.current_task())


async def stop_while_shut(gate: Gate) -> None:
    """Make the current task and its nurseries stop while a gate is shut, also if it is shut now."""
    task = trio.lowlevel.current_task()
    trio.lowlevel.add_instrument(_TREE_PAUSER)
    # A job that has raised is offered again. A second wrapper would only make each step slower.
    if getattr(task.coro, "tree", None) != (gate, task):
        task.coro = cast("Any", _PausableTree(task, gate, task))
    if gate.is_shut:
        await trio.lowlevel.checkpoint()


class TrioTasks(Tasks):
    """The tasks of a process on trio. An exception in one of them ends the ``nursery``."""

    def __init__(self, name: str, nursery: trio.Nursery) -> None:
        super().__init__(name)
        self._nursery = nursery
        self._gate = Gate()
        self._running: dict[trio.CancelScope, trio.Event] = {}

    def start(
        self, function: Callable[[], Awaitable[object]], ended: Callable[[], object] = bool
    ) -> Callable[[], object]:
        scope = trio.CancelScope()

        async def run() -> None:
            CURRENT_PROCESS.set(self)
            pause_with(self._gate)
            try:
                with scope, waiting_for_threads():
                    await trio.lowlevel.checkpoint()  # the process may be paused or dead already
                    await function()
            finally:
                self._running.pop(scope).set()
                ended()

        if self.is_dead:
            scope.cancel()
        self._nursery.start_soon(run, name=self.name)
        self._running[scope] = trio.Event()
        return scope.cancel

    @property
    def scopes(self) -> list[trio.CancelScope]:
        """Return the scopes that :meth:`kill` cancels."""
        return list(self._running)

    def suspend(self, reason: object) -> None:
        super().suspend(reason)
        self._gate.shut()

    def _continue(self) -> None:
        self._gate.open()

    def _cancel(self) -> None:
        for scope in self._running:
            scope.cancel()

    async def wait_ended(self) -> None:
        while self._running:
            await next(iter(self._running.values())).wait()


class _Offering(CoroutineProxy[Any]):
    """The coroutine of a task that offers jobs. A kill of their member ends it without an error."""

    def __init__(self, task: trio.lowlevel.Task) -> None:
        super().__init__(task.coro)
        self.kills: list[BaseException] = []

    def send(self, value: Any) -> Any:
        try:
            return super().send(value)
        except (ClusterStoppedError, BaseExceptionGroup) as error:
            _, others = BaseExceptionGroup("", [error]).split(lambda raised: raised in self.kills)
            if others is not None:
                raise
        raise StopIteration


async def offer_until_killed(offer: Work, gate: Gate, nursery: trio.Nursery) -> Any:
    """Offer a job, so that the current task dies with the member.

    In reality that task would be part of the killed process. The call still raises
    ``ClusterStoppedError``, but if the task does not catch it, only that task ends.

    Args:
        offer: Offers the job.
        gate: The gate of the member's process.
        nursery: The member's block. The test itself runs around it, and must not end silently.
    """
    task = trio.lowlevel.current_task()
    coroutine: Any = task.coro
    was_dead = gate.is_dead
    if was_dead or _encloses(task, nursery):
        return await offer()
    if not isinstance(coroutine, _Offering):
        coroutine = cast("Any", _Offering(task))
        task.coro = coroutine
    try:
        return await offer()
    except ClusterStoppedError as error:
        if gate.is_dead:
            coroutine.kills.append(error)
        raise


@asynccontextmanager
async def holding_clock() -> AsyncGenerator[None]:
    """Slow the virtual clock down while trio waits for a thread, as the kit for asyncio does."""

    async def run() -> None:
        frozen_until = time.monotonic() + THREAD_WAIT
        with scope:
            while True:
                # The thread has ended, but the task can take note only when its process resumes.
                if gate is not None and waiting_task in gate.stopped_tasks:
                    await gate.wait()
                is_frozen = time.monotonic() < frozen_until
                time.sleep(POLL_INTERVAL / 10 if is_frozen else POLL_INTERVAL)  # noqa: ASYNC251 - real time
                await trio.sleep(0 if is_frozen else POLL_INTERVAL)

    waiting_task = trio.lowlevel.current_task()
    gate: Gate | None = getattr(waiting_task.coro, "gate", None)
    scope = trio.CancelScope()
    trio.lowlevel.spawn_system_task(run)
    try:
        yield
    finally:
        scope.cancel()


def _encloses(task: trio.lowlevel.Task, nursery: trio.Nursery | None) -> bool:
    while nursery is not None and nursery.parent_task is not task:
        nursery = nursery.parent_task.parent_nursery
    return nursery is not None
