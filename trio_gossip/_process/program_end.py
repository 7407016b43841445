"""The end of a program that has not closed its members.

Python ends a program in this order: hooks of :mod:`threading`, which shut down all thread pools;
the wait for threads that are not daemons; exit handlers. A member's calls and jobs need pools and
new threads, so they finish first, in the newest of those hooks. The member flushes and leaves last,
in an exit handler, so that the program's threads and exit handlers can still use it.

A program has ended when its main thread has, and each of its other threads *follows* a member: for
a second or longer it has waited for that member, looped over its events or messages, or offered a
job. Such a thread would keep the process alive for ever, so it gets :exc:`SystemExit`.

The public way is ``atexit.register``. But its handlers run when the pools already refuse work,
never while a thread follows a member, and on Python 3.11 not at all in a forked child of
multiprocessing. Joining the main thread from another thread also returns only after the pools have
shut down.

The private names can go when Python has a public hook that runs before that shutdown, also in those
children, and a pool can tell whether it is idle. The whole module can go only if programs have to
close their members.
"""

from __future__ import annotations

import atexit
import math
import os
import sys
import threading
from contextlib import contextmanager, suppress
from importlib import import_module
from multiprocessing.util import Finalize, register_after_fork
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from trio_gossip._process.fork import call_in_children
from trio_gossip._util.real_clock import monotonic
from trio_gossip._util.threads import start_in_empty_context

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Generator
    from concurrent.futures import Future

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

FOLLOW_SECONDS: Final = 1.0
"""Seconds after which a thread that waits for a member no longer keeps the program running."""

_EXIT_PRIORITY: Final = 100
"""Priority among multiprocessing's exit handlers, of which the highest runs first. A member leaves
before pools and queues are closed, at 15 and 10, and before the wait for child processes, after 0.
"""

_POLL_SECONDS: Final = 0.02
"""Interval at which threads are checked once the main thread has ended. Python has no event for
the end of a thread.
"""

_CTRL_C_POLL_SECONDS: Final = 0.1
"""Interval in seconds at which the main thread wakes on Windows, where Ctrl-C ends no wait."""

_POOLS: Final = {
    "concurrent.futures.thread": "_threads_queues",
    "concurrent.futures.process": "_threads_wakeups",
}
"""The modules of Python's pools, each with the attribute that lists its threads."""


class ExitHandler:
    """An exit handler that, unlike those of ``atexit``, works in multiprocessing's children."""

    def __init__(self, callback: Callable[[], None]) -> None:
        self._callback: Callable[[], None] | None = callback
        self._pid = os.getpid()
        self._finalizer: Finalize  # made by `_register`
        self._register()
        # A child of forkserver clears its exit handlers after it has imported its target's module.
        register_after_fork(self, ExitHandler._register)

    def _register(self) -> None:
        # A real child must not run its parent's handler, and a cancelled one stays cancelled.
        if self._callback is not None and self._pid == os.getpid():
            self._finalizer = Finalize(None, self._callback, exitpriority=_EXIT_PRIORITY)

    def cancel(self) -> None:
        """Remove the handler."""
        self._callback = None
        self._finalizer.cancel()


class Waitable(Protocol[R_co]):
    """The side of a future that a waiting thread uses."""

    def done(self) -> bool: ...

    def result(self, timeout: float | None = None) -> R_co: ...

    def exception(self, timeout: float | None = None) -> BaseException | None: ...


class _Member(Protocol):
    @property
    def runs_singleton(self) -> bool: ...

    def finish_work_at_exit(self) -> Future[None] | None: ...

    def cut_drain(self, *, outputs: bool) -> None: ...


class Program:
    """The threads of this process, as far as they decide when its members drain.

    Attributes:
        is_ending: Whether the main thread has ended.
    """

    def __init__(self) -> None:
        self.is_ending = False
        self._members: Collection[_Member] = ()
        self._has_hook = False
        self._has_drained = False
        """Whether calls and jobs have finished, so that threads which follow a member may end."""
        self._waiting: dict[threading.Thread, float] = {}
        """The threads that are blocked in a call, and since when."""
        self._looping: dict[threading.Thread, float] = {}
        """The threads that offer a job or loop over an iterator, and since when."""
        call_in_children(self._forget_in_child)

    def watch(self, members: Collection[_Member]) -> None:
        """Drain ``members``, a live collection, when the program ends. Call it for each member."""
        self._members = members
        self._has_drained = False
        if not self._has_hook:
            self._has_hook = True
            try:
                for name in _POOLS:  # they register their hooks on import, and the newest is first
                    import_module(name)
                getattr(threading, "_register_atexit", atexit.register)(self._at_end_of_main)
            except RuntimeError:  # the hooks are running or over, so the main thread has ended
                self.is_ending = True
        if self.is_ending:
            self._drain_later()

    def _forget_in_child(self) -> None:
        self.is_ending = False
        self._has_drained = False
        self._waiting = {}
        self._looping = {}

    # -- the drain ----------------------------------------------------------------------

    def _at_end_of_main(self) -> None:
        self.is_ending = True
        try:
            # The wait must be short, because a thread may itself be waiting for this hook to end.
            # It exceeds FOLLOW_SECONDS, so that a thread which only now begins to follow a member
            # does not put the drain off until the pools are shut down. The margin is tuning.
            if not self._drain(monotonic() + 1.2 * FOLLOW_SECONDS):
                self._drain_later()
        except KeyboardInterrupt:
            for member in tuple(self._members):
                member.cut_drain(outputs=True)
            raise

    def _drain_later(self) -> None:
        """Wait for the program's end, and then drain, in a thread that Python does not wait for."""
        name = "trio-gossip-exit"
        drainer = threading.Thread(target=self._drain, args=[math.inf], name=name, daemon=True)
        try:
            start_in_empty_context(drainer)
        except RuntimeError:  # Python 3.12.0 to 3.12.2 start no threads now
            self._has_drained = True

    def _drain(self, deadline: float) -> bool:
        """Finish all calls and jobs once the program has ended. Return False at the deadline."""
        pause = threading.Event()  # a test may have patched time.sleep
        while self._members and (busy := self._find_busy(FOLLOW_SECONDS)):
            if all(map(_is_in_pool, busy)):
                # Work in a pool keeps the program alive. No deadline applies, because Python shuts
                # the pools down as soon as this hook returns.
                if self._are_pools_done(busy):
                    break
            elif monotonic() >= deadline:
                return False
            pause.wait(_POLL_SECONDS)

        # Start all drains before waiting for any.
        drains = [member.finish_work_at_exit() for member in tuple(self._members)]
        for drain in drains:
            if drain is not None:
                drain.exception()  # waits, and does not raise
        self._has_drained = True
        return True

    def _are_pools_done(self, pool_threads: list[threading.Thread]) -> bool:
        """Return whether the drain need not wait any longer for the threads of pools."""
        if all(map(_is_idle, pool_threads)):
            return True
        # A singleton may keep a pool busy until the drain tells it to stop.
        return any(member.runs_singleton for member in tuple(self._members))

    def _find_busy(self, seconds: float) -> list[threading.Thread]:
        """Return the threads that Python waits for, except those that have followed that long."""
        main = threading.main_thread()
        cutoff = monotonic() - seconds
        others = [thread for thread in threading.enumerate() if thread is not main]
        return [
            thread
            for thread in others
            if not thread.daemon and self._follows_since(thread) > cutoff
        ]

    def _follows_since(self, thread: threading.Thread) -> float:
        """Return since when a thread has followed a member, or infinity if it does not."""
        return min(self._waiting.get(thread, math.inf), self._looping.get(thread, math.inf))

    # -- threads that follow a member ---------------------------------------------------

    @contextmanager
    def offering(self) -> Generator[None]:
        """Mark the calling thread as one that offers a job."""
        me = threading.current_thread()
        self._looping[me] = monotonic()
        try:
            yield
        finally:
            self._looping.pop(me, None)

    def continue_loop(self, since: float) -> None:
        """Note that the calling thread takes another item in a loop that began at ``since``."""
        me = threading.current_thread()
        if monotonic() - since >= FOLLOW_SECONDS and not me.daemon:
            self._looping.setdefault(me, since)
            self._exit_if_over()

    def wait_for_result(self, future: Waitable[R], timeout: float | None) -> R:
        """Wait for a result, but raise SystemExit if the program has ended.

        Raises:
            TimeoutError: ``timeout`` has passed, or this is the future's own error.
        """
        me = threading.current_thread()
        began = monotonic()
        end = math.inf if timeout is None else began + timeout
        if sys.platform == "win32" and me is threading.main_thread():
            return _wait_for_ctrl_c_too(future, end)
        if me.daemon or me is threading.main_thread():  # these cannot hold up the program's end
            return future.result(timeout)

        # Any other thread waits in slices, and checks after each whether it should end.
        self._waiting[me] = began
        slice_seconds = FOLLOW_SECONDS
        try:
            while True:
                try:
                    return future.result(min(slice_seconds, end - monotonic()))
                except TimeoutError:
                    if future.done():  # the error is its own, or the outcome has just arrived
                        return future.result()
                    if monotonic() >= end:
                        raise
                self._exit_if_over()
                slice_seconds = _POLL_SECONDS if self.is_ending else FOLLOW_SECONDS
        finally:
            self._waiting.pop(me, None)

    def _exit_if_over(self) -> None:
        """End the calling thread if the members have drained, and all threads only follow them."""
        # After the drain the main thread runs exit handlers, which may still use a member.
        is_main = threading.current_thread() is threading.main_thread()
        if self._has_drained and not is_main and not self._find_busy(0.0):
            raise SystemExit


def _wait_for_ctrl_c_too(future: Waitable[R], end: float) -> R:
    """Wait for a result in slices, because on Windows Ctrl-C does not end a wait for a lock."""
    while not future.done() and (remaining := end - monotonic()) > 0:
        with suppress(TimeoutError):
            future.exception(min(_CTRL_C_POLL_SECONDS, remaining))
    return future.result(0)


def _is_in_pool(thread: threading.Thread) -> bool:
    """Return whether a thread works for a thread pool, or manages a process pool."""
    return any(
        thread in getattr(sys.modules.get(module), table, ()) for module, table in _POOLS.items()
    )


def _is_idle(thread: threading.Thread) -> bool:
    """Return whether a pool's thread runs no function of the program."""
    frame = getattr(sys, "_current_frames", dict[int, Any])().get(thread.ident or 0)
    is_worker = thread in getattr(sys.modules["concurrent.futures.thread"], "_threads_queues", ())
    if not is_worker:  # it manages a process pool, whose functions run in other processes
        return True
    # A worker that waits for work has the pool's own loop as its top frame.
    return frame is None or frame.f_code.co_name == "_worker"


PROGRAM: Final = Program()
