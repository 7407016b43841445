"""A minimal init process, for running as PID 1 in a container.

PID 1 inherits every orphaned process, and the kernel drops signals for which it has no handler. The
command therefore runs in a child, while PID 1 only forwards signals and reaps zombies.
"""

from __future__ import annotations

import os
import signal
from typing import NoReturn


def fork_if_pid_1() -> None:
    """Fork if this is PID 1, and return only in the child. The parent exits with its status."""
    if os.getpid() != 1:
        return
    # Block the signals before forking, so that an early signal is not lost.
    awaited = {signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGCHLD}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    child = os.fork()
    if child:
        _serve(child, awaited)
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _serve(child: int, awaited: set[signal.Signals]) -> NoReturn:
    """Forward signals to ``child`` and reap exited processes, until ``child`` exits."""
    while True:
        received = signal.sigwait(awaited)
        if received != signal.SIGCHLD:
            os.kill(child, received)
            continue
        ended = -1
        while ended:  # one SIGCHLD may stand for several exits
            ended, status = os.waitpid(-1, os.WNOHANG)
            if ended == child:
                code = os.waitstatus_to_exitcode(status)
                os._exit(code if code >= 0 else 128 - code)
