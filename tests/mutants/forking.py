"""Running collected tests in a forked process, for ``make mutants`` and ``make guards``."""

from __future__ import annotations

import os
import re
import signal
from contextlib import suppress

from _pytest.runner import runtestprotocol
from hypothesis import Phase, settings

WALL_FACTOR = 10
"""How many times its limit of CPU time a test may take on the clock. That ends one that blocks."""


class _TestFailedError(Exception):
    pass


def skip_shrinking():
    """Make a property test fail at its first failing example, which nobody is going to read."""
    phases = [Phase.explicit, Phase.generate]
    settings.register_profile("mutants", parent=settings(), phases=phases, database=None)
    settings.load_profile("mutants")


def words(text):
    """Return the set of words in a sentence or an identifier, without a plural "s"."""
    found = re.findall(r"[a-z]{3,}", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", text).lower())
    return {word.removesuffix("s") for word in found}


def first_failing(items, around):
    """Run tests in a fork, and return the first that fails or hangs, or None.

    Args:
        items: The tests.
        around: Called in the fork with each test. It returns a context manager to run the test in,
            whose value is the test's limit in seconds of CPU time.
    """
    reading, writing = os.pipe()
    if not (child := os.fork()):
        try:
            _run_tests(items, around, writing)
        finally:
            os._exit(0)
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        try:
            os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)  # so that its id stays taken
        finally:
            with suppress(ProcessLookupError):
                os.killpg(child, signal.SIGKILL)  # the processes that a failed test has left
            os.waitpid(child, 0)
        os.set_blocking(reading, False)
        passed = len(pipe.read() or b"")
    return items[passed] if passed < len(items) else None


def _run_tests(items, around, progress):
    """Run tests until one fails, and write a byte for each that passes."""
    os.setpgrp()
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, 1)
    os.dup2(null, 2)
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    for item, following in zip(items, [*items[1:], None], strict=True):
        with around(item) as seconds:
            signal.setitimer(signal.ITIMER_PROF, seconds)
            signal.setitimer(signal.ITIMER_REAL, WALL_FACTOR * seconds)
            reports = runtestprotocol(item, log=False, nextitem=following)
            if any(report.failed for report in reports):
                raise _TestFailedError
        os.write(progress, b".")
