"""Process 1 of a container: it gets every orphan there, and the kernel drops signals that it has
not asked for. So a child does the work, and process 1 does what is left to it.
"""

from __future__ import annotations

import os
import signal
from typing import NoReturn


def fork_if_pid_1() -> None:
    """As process 1, return in a child only, and end as it does. Does nothing in other processes."""
    if os.getpid() != 1:
        return
    # Blocked, not even the first signal is lost.
    awaited = {signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGCHLD}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    child = os.fork()
    if child:
        _serve(child, awaited)
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _serve(child: int, awaited: set[signal.Signals]) -> NoReturn:
    """Pass signals on, and reap each process that ends, until the child has ended."""
    while True:
        received = signal.sigwait(awaited)
        if received != signal.SIGCHLD:
            os.kill(child, received)
            continue
        ended = -1
        while ended:  # several may have ended for one signal
            ended, status = os.waitpid(-1, os.WNOHANG)
            if ended == child:
                code = os.waitstatus_to_exitcode(status)
                os._exit(code if code >= 0 else 128 - code)
