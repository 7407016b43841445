"""What all tests need: programs are started as a terminal starts them, and properties are tried on
the same examples in each run, however busy the machine is.
"""

from __future__ import annotations

import gc
import signal

import pytest
from hypothesis import HealthCheck, settings

settings.register_profile(
    "tests", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("tests")


def pytest_collection_finish() -> None:
    """Thousands of tests and their modules stay to the end: the collector need not look at them."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000)


@pytest.fixture(scope="session", autouse=True)
def _signals_of_a_terminal() -> None:
    """A shell has programs in the background ignore both signals, and their children inherit it:
    ``nohup make test &`` once failed.
    """
    usual = {signal.SIGHUP: signal.SIG_DFL, signal.SIGINT: signal.default_int_handler}
    for number, handler in usual.items():
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, handler)
