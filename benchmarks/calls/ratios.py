"""Ratios of two rows that take turns, and their targets."""

from __future__ import annotations

import statistics
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from common.harness import spread

from calls.pair import CONCURRENCY, Pair, Row

UNITS = {"latency": "us", "rate": "calls/s", "cpu": "us"}


class Target(NamedTuple):
    """One figure of two rows, and the bound of their ratio: the least rate, or the most time."""

    figure: str
    ours: Row
    other: Row
    bound: float
    callers: int = 1

    def __str__(self):
        among = f" among {self.callers}" if self.callers > 1 else ""
        return f"{self.figure}{among}: {self.ours} / {self.other}"


ZEROMQ = Row("zeromq", "ask")
MAIN = [
    Target("latency", Row("asyncio", "timeout"), Row("grpc.aio", "deadline"), 0.65),
    Target("rate", Row("asyncio+plain", "ask"), ZEROMQ, 1.0, CONCURRENCY),
    Target("rate", Row("asyncio+plain", "ask_any"), ZEROMQ, 1.0, CONCURRENCY),
]

BLOCKING = Row("threads", "deadline")
SYNC_GRPC = Row("grpc.sync", "deadline")
APPLICATIONS = [
    Target("latency", BLOCKING, SYNC_GRPC, 0.85),
    Target("rate", BLOCKING, SYNC_GRPC, 1.5, callers=16),
    Target("cpu", Row("threads", "ask_owner"), BLOCKING, 1.1),
]


def divide(ours, other):
    """Return the ratio of two figures within each round."""
    return [a / b for a, b in zip(ours, other, strict=True)]


def alternate(ours, other, rounds):
    """Return the figures of two functions, which take turns after a round of warm-up."""
    figures = {ours: [], other: []}
    for number in range(rounds + 1):
        for measure in reversed(figures) if number % 2 else figures:
            figures[measure].append(measure())
    return figures[ours][1:], figures[other][1:]


def print_ratio(label, ratios, figure, bound):
    ratio = statistics.median(ratios)
    if figure == "rate":
        word = "least"
        is_met = ratio >= bound
    else:
        word = "most"
        is_met = ratio <= bound
    verdict = "ok" if is_met else "MISSED"
    print(f"{label:66}{spread(ratios, 2):>22}  at {word} {bound:.2f}: {verdict}")


def print_comparison(label, figure, bound, ours, other):
    print_ratio(label, divide(ours, other), figure, bound)
    print(f"    {spread(ours)} against {spread(other)} {UNITS[figure]}", flush=True)


def start_pairs(kinds, stack, seconds, checkout):
    """Start and warm up contenders, and return them by kind."""
    pairs = {}
    for kind in kinds:
        pairs[kind] = Pair(kind, stack, checkout=checkout)
        pairs[kind].measure(Row(kind, "ask"), CONCURRENCY, seconds / 2)
    return pairs


def print_targets(targets, kinds, rounds, seconds, checkout):
    """Measure and print those targets whose two contenders are among ``kinds``."""

    def measure(target, row):
        return getattr(pairs[row.kind].measure(row, target.callers, seconds), target.figure)

    targets = [each for each in targets if each.ours.kind in kinds and each.other.kind in kinds]
    needed = dict.fromkeys(row.kind for each in targets for row in (each.ours, each.other))
    with ExitStack() as stack:
        pairs = start_pairs(needed, stack, seconds, checkout)
        for target in targets:
            ours = partial(measure, target, target.ours)
            other = partial(measure, target, target.other)
            figures = alternate(ours, other, rounds)
            print_comparison(str(target), target.figure, target.bound, *figures)
