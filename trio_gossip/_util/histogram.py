"""A histogram of durations with fixed buckets, in the form that Prometheus expects."""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

import attrs

from trio_gossip._util.exports import exported_from

BOUNDS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
"""The upper bounds of the buckets, in seconds."""


@exported_from("trio_gossip")
@attrs.frozen
class Histogram:
    """A snapshot of a histogram of durations.

    Attributes:
        bounds: The upper bounds of the buckets, in seconds and in ascending order.
        counts: The number of samples in each bucket (not cumulative). The extra last element counts
            the samples above the highest bound.
        total: The sum of all samples, in seconds.
    """

    bounds: tuple[float, ...] = ()
    counts: tuple[int, ...] = (0,)
    total: float = 0.0


class Durations:
    """The mutable counts behind a :class:`Histogram`."""

    __slots__ = ("_counts", "_total")

    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS) + 1)
        self._total = 0.0

    def record(self, seconds: float) -> None:
        self._counts[bisect_left(BOUNDS, seconds)] += 1
        self._total += seconds

    def snapshot(self) -> Histogram:
        return Histogram(BOUNDS, tuple(self._counts), self._total)
