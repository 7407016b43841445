"""A fast path for the member's thread: serves readable descriptors by callback while trio is idle.

A pass of trio's loop costs more than the RPC frame that it handles. So when trio is about to sleep,
its clock polls instead, on trio's own epoll descriptor and on the registered descriptors. The clock
returns to trio as soon as trio has work.

This is only an optimisation. A trio task also waits for each registered descriptor, and takes over
whenever the callback declines. Trio has no public hook for this, so the poller reads three private
attributes of the run loop. Where they are missing, as on systems without epoll, the poller does
nothing.

The public way, ``trio.lowlevel.wait_readable``, costs that pass for each frame.
``trio.lowlevel.current_statistics`` reports the runnable tasks and the next deadline, but not the
epoll descriptor.

This module can go when trio can call a function for a readable descriptor, as asyncio's
``add_reader`` does, or when ``bench_calls.py`` shows no gain from it. The member's thread would
still need a clock that freezegun leaves alone.
"""

from __future__ import annotations

import select
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Protocol

import trio

from trio_gossip._util.real_clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Sized

    if sys.platform == "linux":
        _Epoll = select.epoll
    else:
        _Epoll = Any

BUSY_SECONDS: Final = 0.002
"""Seconds of callbacks after which trio serves what waits, so a busy stream delays no probe."""

SLEEP_SECONDS_MAX: Final = 3600.0
"""Maximum seconds of one wait when no deadline is nearer. The timeout must be finite."""


class _Meter(Protocol):
    def before_io_wait(self, timeout: float) -> None: ...
    def record_pass(self, woke: float, now: float, until: float) -> None: ...


class Poller(trio.abc.Clock):
    """A clock for :func:`trio.run` that runs callbacks instead of letting trio sleep."""

    def __init__(self, find_meter: Callable[[], _Meter | None]) -> None:
        self._find_meter = find_meter
        self._readers: dict[int, Callable[[], bool]] = {}
        self._poll: _Epoll | None = None
        """The poller's own epoll object, or None while it does nothing."""
        # `attach` takes these from trio's run loop: its queue of runnable tasks, the function that
        # returns its next deadline, and its epoll descriptor.
        self._runnable: Sized
        self._next_deadline: Callable[[], float]
        self._trio_descriptor: int

    def start_clock(self) -> None:
        """Do nothing: the clock is always running."""

    def current_time(self) -> float:
        """Return the real time. Trio's default clock calls a function that freezegun replaces."""
        return monotonic()

    def attach(self) -> None:
        """Start to accept readers, if this version of trio allows it. Call it from a task."""
        task: Any = trio.lowlevel.current_task()
        with suppress(AttributeError):
            runner = task._runner
            self._runnable = runner.runq
            self._next_deadline = runner.deadlines.next_deadline
            self._trio_descriptor = runner.io_manager._epoll.fileno()
            self._open()

    def _open(self) -> None:
        if sys.platform == "linux":
            with suppress(OSError):  # descriptors have run out, so the tasks do all the reading
                poll = select.epoll()
                poll.register(self._trio_descriptor, select.EPOLLIN)
                self._poll = poll

    def close(self) -> None:
        """Remove all callbacks, and accept no more."""
        poll, self._poll = self._poll, None
        self._readers.clear()
        if poll is not None:
            poll.close()

    def add_reader(self, descriptor: int, callback: Callable[[], bool]) -> None:
        """Call a function whenever a descriptor is readable and no task is runnable.

        The callback runs outside of any task. It returns False to leave the descriptor to the task
        that waits for it, and is then removed. If it raises, the run ends.
        """
        known = self._readers.get(descriptor)
        if known == callback:
            return
        if known is not None:  # the descriptor's number has been reused
            self.remove_reader(descriptor, known)
        if self._poll is not None:
            with suppress(OSError):  # another task has closed it, or the kernel's limit is reached
                self._poll.register(descriptor, select.POLLIN)
                self._readers[descriptor] = callback

    def remove_reader(self, descriptor: int, callback: Callable[[], bool]) -> None:
        """Remove a callback, unless it is already gone or its descriptor has been reused."""
        if self._poll is not None and self._readers.get(descriptor) == callback:
            del self._readers[descriptor]
            try:
                self._poll.unregister(descriptor)
            except OSError:
                # It was closed first. If a forked child has a copy, epoll reports it forever, so
                # start anew. Each task adds its callback again after its next read.
                self.close()
                self._open()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Serve readers until trio has work, and return the seconds that it may still sleep.

        Trio has work when a task is runnable, when its deadline has passed, or when its own
        descriptor is ready. Each frame passes through this loop, so it calls no helpers.
        """
        readers = self._readers
        now = monotonic()
        if len(readers) < 2 or deadline <= now:  # the mailbox alone is not worth a second poll
            return deadline - now
        meter = self._find_meter()
        busy = 0.0  # the seconds spent in callbacks since all descriptors were last seen idle
        if meter is not None:
            meter.before_io_wait(deadline - now)
        while self._poll is not None and now < deadline and not self._runnable:
            if busy >= BUSY_SECONDS:  # a stream that is always readable must not starve trio
                if self._poll.poll(0, 1):  # trio's own descriptor may be among the ready ones
                    break
                busy = 0.0
            timeout = deadline - now if deadline < now + SLEEP_SECONDS_MAX else SLEEP_SECONDS_MAX
            woke = None  # when the first callback of this pass began
            for descriptor, _ in self._poll.poll(timeout, 32):  # the default allocates 12 kB
                # An earlier callback may have removed this reader, or woken a task that goes first.
                if descriptor in readers and not self._runnable:
                    if woke is None:
                        woke = monotonic()
                    callback = readers[descriptor]
                    try:
                        if not callback():
                            self.remove_reader(descriptor, callback)
                    except BaseException as error:
                        trio.lowlevel.spawn_system_task(_end_run, error)
            if woke is None:  # only trio's own descriptor is ready, or the deadline has passed
                break

            now = monotonic()
            old_deadline = deadline
            deadline = self._next_deadline()  # a callback may have set or cancelled a timer
            busy += now - woke
            # The meter needs each long callback, and the time at which trio's next pass is due.
            if meter is not None and (deadline != old_deadline or busy >= BUSY_SECONDS):
                next_pass_at = now if self._runnable or deadline < now else deadline
                meter.record_pass(woke, now, next_pass_at)
        return 0.0


async def _end_run(error: BaseException) -> None:
    """Raise a callback's error in a system task, so that trio cancels all tasks.

    After an error in its clock trio would abandon them, and their callers would wait forever.
    """
    raise error


def current_poller() -> Poller | None:
    """Return the poller of this trio run. Only the thread of a member has one."""
    clock = trio.lowlevel.current_clock()
    return clock if isinstance(clock, Poller) else None
