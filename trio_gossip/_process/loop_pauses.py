"""Pauses of a saturated asyncio loop, in which the member's thread can take the GIL. Linux only.

A loop that never sleeps wakes a waiting thread at each poll, which restarts the thread's switch
interval, and takes the GIL back first. The thread may not run even once, so it cannot ask for a
pause. Instead the kernel tells the loop when it has computed, which costs an idle loop nothing.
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

    ``member_time`` returns the CPU time of the member's thread. It also advances while that thread
    waits for the GIL, since each poll wakes it.
    """

    def __init__(self, loop: AbstractEventLoop, member_time: Callable[[], int]) -> None:
        self._loop = loop
        self._member_time = member_time
        self._seen = 0
        self._cancel_timer: Callable[[], None] = lambda: None
        self._checked = monotonic(), unpatched_time.thread_time()

    def check(self) -> None:
        """Pause while the member has work, and check again soon, if the loop is saturated."""
        self._cancel_timer()
        at, used = self._checked
        if unpatched_time.thread_time() - used > _SATURATED_SHARE * (monotonic() - at):
            with suppress(OSError):  # the member's thread has ended, or this is a forked child
                for _ in range(_SLEEPS_PER_PAUSE):
                    seen, self._seen = self._seen, self._member_time()
                    if seen == self._seen:
                        break
                    unpatched_time.sleep(_SLEEP_SECONDS)
                self._cancel_timer = self._loop.call_later(_CHECK_SECONDS, self.check).cancel
        self._checked = monotonic(), unpatched_time.thread_time()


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
        if sys.platform == "linux" and signal.getsignal(signal.SIGURG) == signal.SIG_DFL:
            libc = ctypes.CDLL("librt.so.1", use_errno=True)
            timer = ctypes.c_void_p()
            # A blocked signal runs no handler and interrupts no system call. If the program
            # unblocks this one, it is ignored. It stays blocked for the loop's other members.
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGURG])
            sigset = struct.pack("L128x", 1 << (signal.SIGURG - 1))
            alarms = _checked(libc.signalfd(-1, sigset, 0))
            cleanup.callback(os.close, alarms)
            os.set_blocking(alarms, False)
            os.set_inheritable(alarms, False)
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
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
