"""The time at which the tests start their virtual clocks."""

import math
from pathlib import Path

from trio.testing import MockClock

START = 2.0**20
"""About twelve days, in seconds. Near zero, a deadline could pass for a duration.

A power of two keeps sums with halves and quarters exact. Subtract it before a comparison with
``pytest.approx``, whose relative tolerance would otherwise be a whole second.
"""

KIT_TESTS = Path(__file__).parent / "testing" / "kit"


def late_clock(rate: float = 0.0, autojump_threshold: float = math.inf) -> MockClock:
    """Return a ``MockClock`` that reads ``START``."""
    clock = MockClock(rate, autojump_threshold)
    clock.jump(START)
    return clock


def clock_for(test, autojump_threshold: float = 0) -> MockClock:
    """Return the clock for a pytest item.

    A test of the kit starts at zero, as a user's does. So does one that pins its seed, because
    other rounding could change what a seed plays.
    """
    uses_kit = "gossip_network" in test.fixturenames or KIT_TESTS in test.path.parents
    if uses_kit or "pinned_seed" in test.fixturenames:
        return MockClock(autojump_threshold=autojump_threshold)
    return late_clock(autojump_threshold=autojump_threshold)
