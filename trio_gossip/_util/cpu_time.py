"""The CPU time that this process and its threads have used."""

from __future__ import annotations

import sys
import threading
from typing import Final

from trio_gossip._util.real_clock import unpatched_time

_IS_LINUX: Final = sys.platform == "linux"


def used_by_process() -> float:
    """Return the CPU seconds that all threads have used."""
    return float(unpatched_time.process_time())


def used_by_other_threads() -> float:
    """Return the CPU seconds that all threads except the calling one have used."""
    return used_by_process() - float(unpatched_time.thread_time())


def own_cpu_clock() -> int | None:
    """Return the clock by which others can read the calling thread's CPU time, on Linux."""
    return unpatched_time.pthread_getcpuclockid(threading.get_ident()) if _IS_LINUX else None


def read_cpu_clock(clock: int) -> float:
    """Return the CPU seconds that a thread has used, or 0 if it has ended."""
    try:
        return float(unpatched_time.clock_gettime(clock))
    except OSError:
        return 0.0
