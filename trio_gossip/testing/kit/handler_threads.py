"""The virtual clock's wait for a handler's ``trio.to_thread.run_sync``, on trio.

trio's ``MockClock`` jumps when a turn of the run loop finds no task to run. An instrument looks at
each such turn. If a handler is waiting for a thread, it sleeps for a moment and starts an empty
task, so that the clock stays where it is. A run without such threads gets no further task or
checkpoint, so its order of tasks is not affected.

Each call of a handler can hold the clock for ``THREAD_WAIT`` real seconds in all, because its
thread may be waiting for virtual time to pass, or the handler may poll in threads for ever.

``wait_all_tasks_blocked`` waits for these threads as the clock does. Virtual time passes while a
thread is in ``trio.from_thread.run``, except with ``abandon_on_cancel`` or a ``trio_token``.

A thread is found through the frames of the handler's tasks. So the clock does not wait for an
abandoned thread, for that of a task in a nursery outside the handler, or for one that is awaited
through ``anext(iterator, default)`` or an object's ``__await__``.
"""

from __future__ import annotations

import time
from contextlib import contextmanager
from itertools import pairwise
from typing import TYPE_CHECKING, Final

import trio
from trio.testing import MockClock, active_thread_count

from trio_gossip.testing.kit.loop import POLL_INTERVAL, THREAD_WAIT
from trio_gossip.testing.kit.trio_tasks import is_put_off

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

_WAITING_FOR_THREAD: Final = (
    trio.to_thread.run_sync.__code__,
    trio.lowlevel.wait_task_rescheduled.__code__,
)
"""Two adjacent frames of a task whose thread is working. Other frames come between them while the
task waits for the limiter, or serves a ``trio.from_thread.run``. Both may need virtual time.
"""


class _ClockHolder(trio.abc.Instrument):
    """An instrument that keeps the clock from jumping while a handler waits for a thread.

    Attributes:
        seconds_left: The real time for which each running call may still hold the clock, by the
            call's task.
    """

    def __init__(self) -> None:
        self.seconds_left: dict[trio.lowlevel.Task, float] = {}

    def after_io_wait(self, timeout: float) -> None:
        # A fast path for nearly every turn: without a call and a thread, the search finds nothing.
        if not self.seconds_left or active_thread_count() == 0:
            return
        statistics = trio.lowlevel.current_statistics()
        if statistics.tasks_runnable > 0 or statistics.seconds_to_next_deadline <= 0:
            return  # there is work at the present time, so the clock will not jump
        holding_calls = [
            task
            for task, seconds in self.seconds_left.items()
            if seconds > 0 and any(map(_waits_for_thread, _task_tree(task)))
        ]
        if not holding_calls:
            return

        # With an `autojump_threshold` above zero, trio has already waited for `timeout`.
        began = time.monotonic() - timeout
        time.sleep(POLL_INTERVAL / 10)
        waited = time.monotonic() - began
        for task in holding_calls:
            self.seconds_left[task] -= waited
        trio.lowlevel.spawn_system_task(_do_nothing)


_HOLDER: Final = trio.lowlevel.RunVar[_ClockHolder | None]("clock holder")


@contextmanager
def waiting_for_threads() -> Generator[None]:
    """Make the clock wait for the threads of the current handler, if it moves only by jumps."""
    clock = trio.lowlevel.current_clock()
    if not isinstance(clock, MockClock) or clock.rate > 0:
        yield
        return
    holder = _current_holder()
    task = trio.lowlevel.current_task()
    holder.seconds_left[task] = THREAD_WAIT
    try:
        yield
    finally:
        del holder.seconds_left[task]


def _current_holder() -> _ClockHolder:
    """Return the instrument of this trio run, and install it at the first use."""
    holder = _HOLDER.get(None)
    if holder is None:
        holder = _ClockHolder()
        _HOLDER.set(holder)
        trio.lowlevel.add_instrument(holder)
    return holder


def _task_tree(task: trio.lowlevel.Task) -> Iterator[trio.lowlevel.Task]:
    """Yield a task, and the tasks in its nurseries at any depth."""
    yield task
    for nursery in task.child_nurseries:
        for child in nursery.child_tasks:
            yield from _task_tree(child)


def _waits_for_thread(task: trio.lowlevel.Task) -> bool:
    if is_put_off(task):
        return False  # a thread that it had has ended, and the task waits for its process to resume
    functions = (frame.f_code for frame, _ in task.iter_await_frames())
    return _WAITING_FOR_THREAD in pairwise(functions)


async def _do_nothing() -> None:
    """Give a turn of the run loop a task to run."""
