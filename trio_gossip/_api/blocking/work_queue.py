"""The hand-over of a handler's calls to worker threads, with few wake-ups.

Waking a thread costs more than a short handler. So a burst of calls wakes only one, and a thread
that has finished a call takes the next. Since any call may block, another thread is always on its
way while calls are waiting. Their number doubles for as long as the earlier ones stay busy.

Calls wait for each other only while ``thread_allowance.py`` allows no further thread.
"""

from __future__ import annotations

import threading
from collections import deque
from typing import TYPE_CHECKING, Protocol

import trio

from trio_gossip._api.blocking.thread_allowance import ThreadAllowance
from trio_gossip._util.cpu_time import own_cpu_clock

if TYPE_CHECKING:
    from collections.abc import Callable

    from outcome import Outcome

    from trio_gossip._api.blocking.mailbox import Post


class Work(Protocol):
    """A call that needs a thread. None of its methods may raise."""

    def run(self) -> None:
        """Run the call in this thread."""

    def fail(self, error: RuntimeError) -> None:
        """Record that no thread could be started for the call."""

    def report(self) -> bool:
        """Report the call's end, and return whether its member still runs in this process."""
        ...


class WorkQueue:
    """Calls that wait for a thread of trio's cache, oldest first; see :class:`ThreadAllowance`."""

    def __init__(self, to_member: Post, on_starved: Callable[[], None]) -> None:
        self._allowance = ThreadAllowance(
            to_member, on_starved, self._list_clocks, self._wake_threads
        )
        self._lock = threading.Lock()
        self._waiting: deque[Work] = deque()
        self._coming = 0
        """The number of threads that have been woken, and have not looked at the queue yet."""
        self._running: dict[Work, int | None] = {}
        """The calls that are running, each with the CPU clock of the thread that it keeps busy."""

    def submit(self, work: Work) -> None:
        """Have a call run in a worker thread, and its end reported."""
        self._waiting.append(work)
        self._wake_threads()

    def _list_clocks(self) -> list[int | None]:
        return list(self._running.values())

    def _wake_threads(self, wanted: int = 1) -> None:
        """Have some threads on their way, if calls are waiting for them.

        The member's thread wakes only one, since it has to wait for the GIL after starting each.
        """
        while True:
            with self._lock:
                coming = self._coming
                if coming >= wanted or coming >= len(self._waiting):
                    return
                if len(self._running) + coming >= self._allowance.threads:
                    self._allowance.ask_for_more()
                    return
                self._coming += 1
            try:
                trio.lowlevel.start_thread_soon(self._serve, _report_last)
            except RuntimeError as error:  # the process can start no more threads
                with self._lock:
                    self._coming -= 1
                    if self._coming or not self._waiting:  # a thread that arrives tries again
                        return
                    work = self._waiting.pop()
                work.fail(error)
                work.report()

    def _serve(self) -> Work | None:
        """Run calls until none is waiting, and return the last one if it is not yet reported."""
        clock = own_cpu_clock()
        with self._lock:
            self._coming -= 1
            work = self._take(clock)
        while work is not None:
            if self._waiting:
                self._wake_threads(len(self._running))
            work.run()
            # Without the lock: if the handler has forked, its holder may not exist in this process.
            del self._running[work]
            if not self._waiting:
                return work
            if not work.report():  # if the handler has forked, the other calls are the parent's
                return None
            with self._lock:
                work = self._take(clock)
        return None

    def _take(self, clock: int | None) -> Work | None:
        if not self._waiting:
            return None
        if len(self._running) >= self._allowance.threads:
            self._allowance.ask_for_more()
            return None
        work = self._waiting.popleft()
        self._running[work] = clock
        return work


def _report_last(result: Outcome[Work | None]) -> None:
    """Report a thread's last call. The thread is back in trio's cache, for the next call to use."""
    work = result.unwrap()
    if work is not None:
        work.report()
