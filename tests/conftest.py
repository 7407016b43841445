"""What all tests need: programs are started as a terminal starts them, and properties are tried on
the same examples in each run, however busy the machine is.
"""

from __future__ import annotations

import gc
import signal
from pathlib import Path

import pytest
import trio
from hypothesis import HealthCheck, settings
from trio.testing import MockClock

from tests.runtime.world import World
from trio_gossip.testing.scheduling import repeatable_scheduling

ON_VIRTUAL_TIME = {Path(__file__).parent / name for name in ("api", "bootstrap", "runtime")}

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


def run_on_virtual_time(function, *, clock, instruments):
    """Run a test as pytest-trio does, on a clock that jumps over every wait."""
    assert clock is None
    with repeatable_scheduling(0) as is_repeatable:
        assert is_repeatable
        return trio.run(function, clock=MockClock(autojump_threshold=0), instruments=instruments)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """Replace the runner of the tests of these folders.

    pytest-trio takes a clock only from the arguments of the test function itself, and its own
    mark names a runner already, so that this one has to stand before it.
    """
    for item in items:
        is_async = item.get_closest_marker("trio") is not None
        on_sockets = item.get_closest_marker("sockets") is not None
        if is_async and not on_sockets and item.path.parent in ON_VIRTUAL_TIME:
            item.add_marker(pytest.mark.trio(run=run_on_virtual_time), append=False)


@pytest.fixture
async def world(nursery):
    """Members on a perfect network, half a millisecond apart."""
    return World(nursery)
