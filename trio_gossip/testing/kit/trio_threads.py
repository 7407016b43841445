"""The virtual clock's wait for ``trio.to_thread.run_sync`` in programs, handlers and jobs, on trio.

trio's ``MockClock`` jumps when a turn of the run loop finds no task to run. An instrument looks at
each such turn. If one of their tasks is waiting for a thread, it sleeps for a moment and starts an
empty task, so that the clock stays where it is. A run without such threads gets no further task or
checkpoint, so its order of tasks is not affected.

A thread may wait for ever or for virtual time, and a program may poll in threads. So a task can
hold the clock for ``THREAD_WAIT`` real seconds with one thread, and ``POLLING_WAIT`` ends a loop of
shorter threads. Whatever reaches a limit never holds the clock again. The loop for asyncio
goes on in real time instead, which would make a test beside an endless thread as slow as reality.

``wait_all_tasks_blocked`` waits for these threads as the clock does. Virtual time passes while a
thread is in ``trio.from_thread.run``, except with ``abandon_on_cancel`` or a ``trio_token``.

A thread is found through the frames of its task. So the clock does not wait for an abandoned
thread, or for one that is awaited through ``anext(iterator, default)`` or an object's
``__await__``.
"""

from __future__ import annotations

import time
from collections import defaultdict
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakSet

import trio
from trio.lowlevel import Task
from trio.testing import MockClock, active_thread_count

from trio_gossip._runtime.jobs.threads import Threads
from trio_gossip.testing.kit.loop import POLL_INTERVAL, THREAD_WAIT

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator
    from types import CodeType

POLLING_WAIT: Final = 5.0
"""Real seconds for which the tasks of one function can hold the clock, less the virtual time that
passes meanwhile. After that the clock does not wait for them. This ends a loop that starts a task
for each poll, or that pauses only briefly between two polls, whatever it waits for in the pause.
"""

_WAITING_FOR_THREAD: Final = (
    trio.to_thread.run_sync.__code__,
    trio.lowlevel.wait_task_rescheduled.__code__,
)
"""Two adjacent frames of a task whose thread is working. Other frames come between them while the
task waits for the limiter, or serves a ``trio.from_thread.run``. Both may need virtual time.
"""

_BLOCK: Final[ContextVar[object | None]] = ContextVar("block of waiting_for_threads", default=None)


class _Siblings(NamedTuple):
    """The tasks that run one function for one program, job or call of a handler."""

    block: object
    task_name: str

    @classmethod
    def of(cls, task: Task) -> _Siblings:
        return cls(task.context.get(_BLOCK), task.name)


class _Limits:
    """The real time for which tasks have held the clock, and which of them still may."""

    def __init__(self) -> None:
        self._since_step: defaultdict[Task, float] = defaultdict(float)
        self._excess: defaultdict[_Siblings, float] = defaultdict(float)
        self._endless: WeakSet[Task] = WeakSet()
        self._polling: set[_Siblings] = set()

    def allow(self, task: Task) -> bool:
        return task not in self._endless and _Siblings.of(task) not in self._polling

    def held(self, tasks: list[Task], seconds: float) -> None:
        for task in tasks:
            self._since_step[task] += seconds
            if self._since_step[task] >= THREAD_WAIT:
                self._endless.add(task)
        for siblings in set(map(_Siblings.of, tasks)):
            self._excess[siblings] += seconds
            if self._excess[siblings] >= POLLING_WAIT:
                self._polling.add(siblings)

    def stepped(self, task: Task) -> None:
        """Record that a task has run, so a thread that it had is not stuck."""
        self._since_step.pop(task, None)

    def jumps(self, seconds: float) -> None:
        for siblings in list(self._excess):
            self._excess[siblings] -= seconds
            if self._excess[siblings] <= 0:
                del self._excess[siblings]


class _ThreadFinder(trio.abc.Instrument):
    """An instrument that notes which tasks may have a thread, to spare each jump a search."""

    def __init__(self, on_step: Callable[[Task], None]) -> None:
        self._on_step = on_step
        root = trio.lowlevel.current_root_task()
        assert root is not None
        self._candidates = set(_task_tree(root))

    def after_task_step(self, task: Task) -> None:
        self._on_step(task)
        if active_thread_count() > 0:
            self._candidates.add(task)

    def waiting_tasks(self) -> set[Task]:
        """Return the tasks of programs, handlers and jobs that are waiting for a thread."""
        self._candidates = set(filter(_waits_for_thread, self._candidates))
        return self._candidates


class _ClockHolder(trio.abc.Instrument):
    """An instrument that keeps the clock from jumping while a task waits for a thread."""

    def __init__(self) -> None:
        self._limits = _Limits()
        self._finder: _ThreadFinder | None = None

    def after_io_wait(self, timeout: float) -> None:
        if self._finder is None:
            if active_thread_count() == 0:
                return  # a run without threads does not pay for an instrument of each step
            self._finder = _ThreadFinder(self._limits.stepped)
            trio.lowlevel.add_instrument(self._finder)
        statistics = trio.lowlevel.current_statistics()
        if statistics.tasks_runnable > 0 or statistics.seconds_to_next_deadline <= 0:
            return  # there is work at the present time, so the clock will not jump
        holders = list(filter(self._limits.allow, self._finder.waiting_tasks()))
        if not holders:
            self._limits.jumps(statistics.seconds_to_next_deadline)
            return

        # With an `autojump_threshold` above zero, trio has already waited for `timeout`.
        began = time.monotonic() - timeout
        time.sleep(POLL_INTERVAL / 10)
        self._limits.held(holders, time.monotonic() - began)
        trio.lowlevel.spawn_system_task(_do_nothing)


_HOLDER: Final = trio.lowlevel.RunVar[_ClockHolder | None]("clock holder")


@contextmanager
def waiting_for_threads() -> Generator[None]:
    """Make the clock wait for the threads of this block, and of all tasks that it starts.

    A clock that also moves without jumps is left alone.
    """
    clock = trio.lowlevel.current_clock()
    if isinstance(clock, MockClock) and clock.rate == 0 and _HOLDER.get(None) is None:
        holder = _ClockHolder()
        _HOLDER.set(holder)
        trio.lowlevel.add_instrument(holder)
    outer = _BLOCK.get()
    _BLOCK.set(object())
    try:
        yield
    finally:
        _BLOCK.set(outer)  # not `reset`, since a fixture may end in another context


def is_put_off(task: Task) -> bool:
    """Return whether a task has been woken, but takes its step only when its process resumes."""
    gate = getattr(task.coro, "gate", None)
    return gate is not None and task in gate.stopped_tasks


def _task_tree(task: Task) -> Iterator[Task]:
    yield task
    for nursery in task.child_nurseries:
        for child in nursery.child_tasks:
            yield from _task_tree(child)


def _functions(task: Task) -> list[CodeType]:
    """Return the functions in which a task waits, the outermost first. An ended task has none."""
    if task.coro.cr_frame is None:
        return []
    return [frame.f_code for frame, _ in task.iter_await_frames()]


def _waits_for_thread(task: Task) -> bool:
    if task.context.get(_BLOCK) is None:
        return False  # the test's own thread
    if is_put_off(task):
        return False  # a thread that it had has ended, and the task waits for its process to resume
    functions = _functions(task)
    if Threads.call.__code__ in functions:
        return False  # a plain job holds the clock itself, and a singleton's thread never ends
    return _WAITING_FOR_THREAD in pairwise(functions)


async def _do_nothing() -> None:
    """Give a turn of the run loop a task to run."""
