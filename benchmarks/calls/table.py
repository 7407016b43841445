"""The full comparison: every row with one caller and with many, and the ratios between them."""

from __future__ import annotations

import statistics
from collections import defaultdict
from contextlib import ExitStack

from common.harness import spread

from calls.pair import CONCURRENCY, Row
from calls.ratios import MAIN, ZEROMQ, Target, divide, print_ratio, start_pairs

LOOPS = ["trio", "asyncio", "threads"]
STYLES = [
    ("bytes", "ask", "ask"),
    ("bytes with a timeout", "deadline", "deadline"),
    ("typed", "typed", "ask"),
    ("typed with a timeout", "timeout", "deadline"),
]
"""The label of each style of call, its method here, and the nearest method of gRPC."""


def targets():
    yield from MAIN
    for method in ("ask", "ask_any"):
        yield Target("latency", Row("asyncio+plain", method), Row("grpc.aio", "ask"), 0.6)
        yield Target("latency", Row("trio+plain", method), ZEROMQ, 0.8)
        for loop in LOOPS:
            encrypted = Row(loop, method)
            plain = Row(f"{loop}+plain", method)
            yield Target("latency", encrypted, plain, 1.3)
            yield Target("rate", encrypted, plain, 1 / 1.3, CONCURRENCY)
    for loop in LOOPS:
        yield Target("latency", Row(loop, "typed"), Row(loop, "ask_json"), 1.15)
        yield Target("cpu", Row(loop, "timeout"), Row(loop, "typed"), 1.1)


class Timings:
    """The timings of each row and number of callers, in the order of the rounds."""

    def __init__(self, rows):
        self.rows = rows
        self._rounds = defaultdict(list)

    def add(self, row, callers, timing):
        self._rounds[row, callers].append(timing)

    def figures(self, figure, row, callers=1):
        return [getattr(timing, figure) for timing in self._rounds[row, callers]]


def print_rows(timings):
    print(f"{'':30}{'one call, us':>26}{'CPU us':>8}{'callers':>9}{'calls/s':>28}{'CPU us':>8}")
    for row in timings.rows:
        latency = spread(timings.figures("latency", row))
        rate = spread(timings.figures("rate", row, row.concurrency))
        cpu = statistics.median(timings.figures("cpu", row))
        cpu_many = statistics.median(timings.figures("cpu", row, row.concurrency))
        print(f"{row!s:30}{latency:>26}{cpu:8.0f}{row.concurrency:9}{rate:>28}{cpu_many:8.0f}")


def print_ratios(timings):
    print()
    for target in targets():
        if target.ours in timings.rows and target.other in timings.rows:
            ours = timings.figures(target.figure, target.ours, target.callers)
            other = timings.figures(target.figure, target.other, target.callers)
            print_ratio(str(target), divide(ours, other), target.figure, target.bound)


def print_styles(timings):
    """Print the latency of each style of call on asyncio, beside bytes and grpc.aio."""
    if not all(Row("asyncio", method) in timings.rows for _, method, _ in STYLES):
        return
    titles = ["/ bytes", "/ grpc.aio", "/ grpc.aio+tls"]
    print(f"\n{'on asyncio':21}{'one call, us':>24}" + "".join(f"{each:>22}" for each in titles))
    for label, method, grpc_method in STYLES:
        latency = timings.figures("latency", Row("asyncio", method))
        line = f"{label:21}{spread(latency):>24}"
        grpc = [Row(kind, grpc_method) for kind in ("grpc.aio", "grpc.aio+tls")]
        for other in [Row("asyncio", "ask"), *grpc]:
            cell = ""
            if other in timings.rows:
                cell = spread(divide(latency, timings.figures("latency", other)), 2)
            line += f"{cell:>22}"
        print(line.rstrip())


def print_table(rows, rounds, seconds, checkout):
    timings = Timings(rows)
    with ExitStack() as stack:
        pairs = start_pairs(dict.fromkeys(row.kind for row in rows), stack, seconds, checkout)
        for number in range(rounds):
            for row in reversed(rows) if number % 2 else rows:
                for callers in (1, row.concurrency):
                    timings.add(row, callers, pairs[row.kind].measure(row, callers, seconds))
    print_rows(timings)
    print_ratios(timings)
    print_styles(timings)
