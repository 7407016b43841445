"""The hand-over of a handler's calls to worker threads, with few wake-ups.

Waking a thread costs more than a short handler. So a burst of calls wakes only one, and a thread
that has finished a call takes the next. Since any call may block, another thread is always on its
way while calls are waiting. Their number doubles for as long as the earlier ones stay busy.
"""

from __future__ import annotations

import threading
from collections import deque
from typing import TYPE_CHECKING, Protocol

import trio

if TYPE_CHECKING:
    from outcome import Outcome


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
    """Calls that wait for a thread of trio's cache, oldest first. None waits for another's end."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting: deque[Work] = deque()
        self._coming = 0
        """The number of threads that have been woken, and have not looked at the queue yet."""
        self._running: set[Work] = set()
        """The calls that are running, each of which keeps a thread busy."""

    def submit(self, work: Work) -> None:
        """Have a call run in a worker thread, and its end reported."""
        self._waiting.append(work)
        self._wake_threads()

    def _wake_threads(self) -> None:
        """Have as many threads on their way as are busy, or one, if calls are waiting for them."""
        while True:
            with self._lock:
                is_enough = self._coming > 0 and self._coming >= len(self._running)
                if is_enough or self._coming >= len(self._waiting):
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
        with self._lock:
            self._coming -= 1
            work = self._take()
        while work is not None:
            if self._waiting:
                self._wake_threads()
            work.run()
            # Without the lock: if the handler has forked, its holder may not exist in this process.
            self._running.remove(work)
            if not self._waiting:
                return work
            if not work.report():  # if the handler has forked, the other calls are the parent's
                return None
            with self._lock:
                work = self._take()
        return None

    def _take(self) -> Work | None:
        if not self._waiting:
            return None
        work = self._waiting.popleft()
        self._running.add(work)
        return work


def _report_last(result: Outcome[Work | None]) -> None:
    """Report a thread's last call. The thread is back in trio's cache, for the next call to use."""
    work = result.unwrap()
    if work is not None:
        work.report()
