"""The samples of a comparison, and their table."""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence

from common.harness import print_note

from detection.tables import print_table

OVER_LIMIT = math.inf
"""Sample of a run that hit its limit. It sorts last, so that such runs count in the median."""


class Results:
    """Samples by row and contender. ``limit`` is the seconds after which a run gives up."""

    def __init__(self, sides: Sequence[str], limit: float) -> None:
        self._sides = sides
        self._limit = limit
        self.samples: dict[str, dict[str, list[float]]] = {}

    def add(self, row: str, side: str, sample: float) -> None:
        """Record the result of one run."""
        by_side = self.samples.setdefault(row, {name: [] for name in self._sides})
        by_side[side].append(sample)
        print_note(f"{side}: {row}: {_format(sample)}")

    def report(self) -> None:
        """Print the table."""
        rows = [
            (row, *(summarize(samples, self._limit) for samples in by_side.values()))
            for row, by_side in self.samples.items()
        ]
        print_table("Median (range) of n runs", ("", *self._sides), rows)


def summarize(samples: Sequence[float], limit: float) -> str:
    """Return the median and range, and say how many runs hit the limit."""
    if not samples:
        return "NO DATA"
    unfinished = samples.count(OVER_LIMIT)
    remark = f"{unfinished} of {len(samples)} hit the limit of {limit:g} s"
    if unfinished == len(samples):
        return remark
    median = _format(statistics.median(samples))
    figures = f"{median} ({_format(min(samples))} to {_format(max(samples))})"
    if unfinished:
        return f"{figures}, {remark}"
    return f"{figures}, n={len(samples)}"


def _format(sample: float) -> str:
    if sample == OVER_LIMIT:
        return "over the limit"
    # With fewer digits, one lost delivery in 29,000 would round to 100 %.
    return f"{sample:.5g}"
