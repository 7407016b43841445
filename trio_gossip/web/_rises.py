"""When the counters behind some alerts have risen. A counter alone does not say how long ago."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

COUNTERS: Final = (
    "broadcast_gone",
    "job_ran_twice",
    "loop_unresponsive",
    "replica_exchange_failed",
    "state_returned",
)

SAMPLE_SECONDS: Final = 10.0
"""Interval at which a member that serves the live page reads these counters."""

RISES_KEPT: Final = 100
"""Number of rises kept for each counter, which covers the 15 minutes that an alert looks back.
Older ones are discarded.
"""


class Rises:
    """The latest samples in which each of ``COUNTERS`` has risen.

    What was counted before the first sample is dated to that sample, because it may be recent.
    """

    def __init__(self) -> None:
        self._counts = dict.fromkeys(COUNTERS, 0)
        self._times = {name: deque[float](maxlen=RISES_KEPT) for name in COUNTERS}

    def sample(self, counters: Mapping[str, int], now: float) -> None:
        """Record which counters have risen since the last sample."""
        for name in COUNTERS:
            count = counters.get(name, 0)
            if count > self._counts[name]:
                self._counts[name] = count
                self._times[name].append(now)

    def ages(self, now: float) -> dict[str, list[int]]:
        """Return the seconds since each rise of each counter, oldest first."""
        return {name: [round(now - at) for at in times] for name, times in self._times.items()}
