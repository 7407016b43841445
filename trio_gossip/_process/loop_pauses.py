"""Pauses of a saturated asyncio loop, in which the member's thread can take the GIL. Linux only.

A loop that never sleeps wakes a waiting thread at each poll, which restarts the thread's switch
interval, and takes the GIL back first. The thread may not run even once, so it cannot ask for a
pause. Instead the kernel tells the loop when it has computed, which costs an idle loop nothing.

The public ways fail:

* ``sys.setswitchinterval``: a shorter interval is restarted just the same.
* A periodic ``loop.call_later``: it would wake an idle loop hundreds of times a second.
* ``signal.setitimer``: its CPU timers count all threads, and a process has only one of each kind,
  which a profiler may need. Python has neither ``timer_create`` nor ``signalfd``, hence ctypes.

This module can go when every supported Python either has no GIL, or hands a released GIL to the
thread that has been waiting for it.
"""

from __future__ import annotations

import ctypes
import os
import signal
import struct
import sys
import threading
from asyncio import AbstractEventLoop
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from trio_gossip._process.gil import has_gil
from trio_gossip._util.logs import get_logger
from trio_gossip._util.real_clock import monotonic, unpatched_time

logger = get_logger("trio_gossip.outside.thread")

_ALARM_NANOSECONDS: Final = 8_000_000
_SATURATED_SHARE: Final = 0.75
_CHECK_SECONDS: Final = 0.002
_SLEEP_SECONDS: Final = 0.00005
_SLEEPS_PER_PAUSE: Final = 16
_SIGEV_THREAD_ID: Final = 4


class Pauser:
    """The checks that a loop makes after an alarm, for as long as it is saturated.

    Args:
        member_time: Returns the CPU time of the member's thread. That time also advances while the
            thread waits for the GIL, since each poll of the loop wakes it.
    """

    def __init__(self, loop: AbstractEventLoop, member_time: Callable[[], int]) -> None:
        self._loop = loop
        self._member_time = member_time
        self._member_time_seen = 0
        self._cancel_timer: Callable[[], None] = lambda: None
        """Cancels the timer of the next check. ``check`` sets it."""
        self._checked_at = monotonic()
        self._used_at_check = unpatched_time.thread_time()
        """The CPU time of the loop's thread at the last check."""

    def check(self) -> None:
        """Pause while the member has work, and check again soon, if the loop is saturated."""
        # An alarm replaces the timer instead of relying on it: under freezegun it may never fire.
        self._cancel_timer()
        if not has_gil():  # Python also switches it on just for the import of an extension
            return
        used = unpatched_time.thread_time() - self._used_at_check
        if used > _SATURATED_SHARE * (monotonic() - self._checked_at):
            with suppress(OSError):  # the member's thread has ended, or this is a forked child
                self._sleep_while_member_works()
                self._cancel_timer = self._loop.call_later(_CHECK_SECONDS, self.check).cancel
        self._checked_at = monotonic()
        self._used_at_check = unpatched_time.thread_time()

    def _sleep_while_member_works(self) -> None:
        for _ in range(_SLEEPS_PER_PAUSE):  # a member that is never done must not stop the loop
            member_time = self._member_time()
            if member_time == self._member_time_seen:
                return
            self._member_time_seen = member_time
            unpatched_time.sleep(_SLEEP_SECONDS)


@contextmanager
def alarms_under_gil(
    loop: AbstractEventLoop,
    callback: Callable[[], None],
    call_when: Callable[[Callable[[], bool], Callable[[], None]], None],
) -> Generator[None]:
    """Run :func:`cpu_alarms` during a block, from the moment at which the interpreter has a GIL.

    ``call_when`` works like :meth:`.GilWatch.call_when`, so waiting for a GIL never wakes the loop.
    """
    alarms = ExitStack()
    has_block_ended = False

    def start() -> None:
        if has_block_ended:
            return
        if has_gil():
            alarms.enter_context(cpu_alarms(loop, callback))
        else:
            call_when(has_gil, start_soon)

    def start_soon() -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(start)

    with alarms:
        start()
        try:
            yield
        finally:
            has_block_ended = True


@contextmanager
def cpu_alarms(loop: AbstractEventLoop, callback: Callable[[], None]) -> Generator[None]:
    """Call a function in the running loop whenever its thread has computed for a few ms."""
    process = os.getpid()
    cleanup = ExitStack()

    def on_alarm() -> None:
        with suppress(BlockingIOError):  # another member of this loop has read it
            os.read(alarms, 4096)
        callback()

    try:
        # A program that has set a handler for SIGURG keeps that signal, and gets no alarms.
        if sys.platform == "linux" and signal.getsignal(signal.SIGURG) == signal.SIG_DFL:
            libc = ctypes.CDLL("librt.so.1", use_errno=True)
            timer = ctypes.c_void_p()
            # A blocked signal runs no handler and interrupts no system call. If the program
            # unblocks this one, it is ignored. It stays blocked for the loop's other members.
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGURG])

            # A descriptor from which the blocked signal can be read. The C structures are padded
            # with zeros to at least their real size.
            sigset = struct.pack("L128x", 1 << (signal.SIGURG - 1))
            alarms = _checked(libc.signalfd(-1, sigset, 0))
            cleanup.callback(os.close, alarms)
            os.set_blocking(alarms, False)
            os.set_inheritable(alarms, False)

            # A timer on this thread's CPU time, which sends the signal to this thread only.
            thread = threading.get_native_id()
            clock = unpatched_time.CLOCK_THREAD_CPUTIME_ID
            sigevent = struct.pack("Piii48x", 0, signal.SIGURG, _SIGEV_THREAD_ID, thread)
            _checked(libc.timer_create(clock, sigevent, ctypes.byref(timer)))
            cleanup.callback(libc.timer_delete, timer)
            itimerspec = struct.pack("4l16x", 0, _ALARM_NANOSECONDS, 0, _ALARM_NANOSECONDS)
            _checked(libc.timer_settime(timer, 0, itimerspec, None))

            loop.add_reader(alarms, on_alarm)
            cleanup.callback(loop.remove_reader, alarms)
    except OSError as error:
        logger.warning("no CPU timer (%s): a saturated event loop can delay this member", error)
    try:
        yield
    finally:
        if os.getpid() == process:  # a forked child shares the selector, and has no such timer
            cleanup.close()


def _checked(result: int) -> int:
    """Return the result of a C function, or raise its ``errno``."""
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
