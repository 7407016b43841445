"""The wrapper around pytest-timeout's signal handler, which leaves its failure to the network.

Only that plugin's handler is wrapped. A test that installs its own handler of SIGALRM expects the
exception where the signal arrives.
"""

from __future__ import annotations

import signal
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from types import FrameType

    from trio_gossip.testing.kit.deferred_failure import DeferredFailure

GRACE_SECONDS: Final = 5.0
"""Real seconds in which a test has to end after its time limit. If it does not yield, or ignores
its cancellation, the failure is then raised wherever the test is.
"""


@contextmanager
def deferring_alarm(find_failure: Callable[[], DeferredFailure | None]) -> Generator[None]:
    """Wrap the handler of SIGALRM that the block installs, if it installs one.

    Args:
        find_failure: Returns the test's way to defer a failure, or None if it has no network yet.
    """
    if sys.platform == "win32":
        yield
    else:
        before = signal.getsignal(signal.SIGALRM)
        yield
        handler = signal.getsignal(signal.SIGALRM)
        if handler is before or not callable(handler):
            return  # pytest-timeout uses a thread

        def handle(number: int, frame: FrameType | None) -> None:
            __tracebackhide__ = True
            failure = find_failure()
            if failure is not None and failure.is_deferred:
                failure.raise_now()
                return
            try:
                handler(number, frame)  # under a debugger, this raises nothing
            except pytest.fail.Exception as error:
                if failure is None or not failure.defer(error):
                    raise
                # pytest-timeout stops this timer when the test ends, since it is the plugin's own.
                signal.setitimer(signal.ITIMER_REAL, GRACE_SECONDS)

        signal.signal(signal.SIGALRM, handle)
