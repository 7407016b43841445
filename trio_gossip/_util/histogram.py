"""How long things take, counted in classes: cheap, bounded, and fit for Prometheus."""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

import attrs

from trio_gossip._util.exports import exported_from

BOUNDS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
"""Seconds up to which durations are counted together."""


@exported_from("trio_gossip")
@attrs.frozen
class Histogram:
    """How often something took how long.

    Attributes:
        bounds: seconds, ascending.
        counts: how many took up to each bound and longer than the one before; the last number is
            of those that took longer than all.
        total: seconds of all together.
    """

    bounds: tuple[float, ...] = ()
    counts: tuple[int, ...] = (0,)
    total: float = 0.0


class Durations:
    """Counts for a :class:`Histogram`."""

    __slots__ = ("_counts", "_total")

    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS) + 1)
        self._total = 0.0

    def record(self, seconds: float) -> None:
        """Something took so long."""
        self._counts[bisect_left(BOUNDS, seconds)] += 1
        self._total += seconds

    def snapshot(self) -> Histogram:
        """What was counted so far."""
        return Histogram(BOUNDS, tuple(self._counts), self._total)
