"""Measure what a steady rate of writes costs each member, for shared and expiring keys.

Each member is a process on asyncio, with encryption. Writes of 100 bytes happen
at random times and on random members, and nothing confirms them. Every member
reads the changes.

Columns:
  CPU: The share of a core that each member uses, including its idle work. It
      includes a pause after the round, in which gossip about the writes goes on.
  delay: The median time from a write until the last member has it.

Figures are the median and range of the rounds, which follow one to warm up. The
script fails if a write does not arrive. All members share this machine, so a row
is left out if its members times its rate exceed --deliveries.

The default run takes about five minutes.
"""

from __future__ import annotations

import argparse
import os
import statistics
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack

from common import harness
from expiring.workers import Workers

KINDS = {"shared": "shared", "expiring": "ours"}
"""The contender in ``expiring/process.py`` for each kind of key."""

QUICK = {"members": [2], "rates": [100], "rounds": 1, "seconds": 0.1, "pause": 0, "settle": 0.5}


def play(workers, count, rate, number, options):
    """Run one round, and return a member's CPU time in percent and the delay in milliseconds."""
    writes = max(1, round(rate * options.seconds))
    load = argparse.Namespace(writes=writes, rate=rate)
    values = {"seconds": options.seconds, "size": 100, "expected": writes}
    began = time.monotonic()
    spent = workers.cpu_seconds()
    seen = workers.play("time_writes", f"w/{rate}/", load, number, **values)
    time.sleep(options.pause)
    spent = workers.cpu_seconds() - spent
    if any(len(delays) != writes for delays in seen):
        raise SystemExit(f"a write has not reached all {count} members at {rate} a second")
    seconds = max(options.seconds, time.monotonic() - began - options.pause)
    last = [max(delays) for delays in zip(*seen, strict=True)]
    return 100 * spent / count / seconds, 1000 * statistics.median(last)


def measure(kind, count, options):
    """Return the rounds of each rate, for one cluster that has the machine to itself."""
    rounds = defaultdict(list)
    with ExitStack() as stack:
        workers = Workers(stack, KINDS[kind], harness.ROOT, [[]] * count)
        workers.request_all("watch")
        time.sleep(options.settle)
        rates = [rate for rate in options.rates if rate * count <= options.deliveries]
        for rate in rates:
            for number in range(options.rounds + 1):
                figures = play(workers, count, rate, number, options)
                if number:  # round 0 is the warm-up
                    rounds[rate].append(figures)
    return rounds


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--members", nargs="+", type=int, default=[3, 8, 32], help="sizes of the cluster")
    add("--rates", nargs="+", type=int, default=[1, 10, 100, 1000], help="writes a second in all")
    add("--deliveries", type=int, default=3200, help="the most members times rate")
    add("--rounds", type=int, default=3, help="number of rounds")
    add("--seconds", type=float, default=2, help="duration of a round")
    add("--pause", type=float, default=0.5, help="seconds after a round that count as its CPU time")
    add("--settle", type=float, default=3, help="seconds between the start and the first round")
    add("--quick", action="store_true", help="run one tiny round with two members")
    if parser.parse_args().quick:
        parser.set_defaults(**QUICK)
    options = parser.parse_args()
    harness.describe_run("Steady writes", vars(options))
    os.environ["BENCH_SETTINGS"] = "{}"  # the workers inherit it
    titles = [f"{kind}: {column}" for kind in KINDS for column in ("CPU, %", "delay, ms")]
    print(f"\n| Members | Writes a second | {' | '.join(titles)} |")
    print("|---|---|" + "---|" * len(titles))
    with tempfile.TemporaryDirectory() as folder:
        os.environ["XDG_RUNTIME_DIR"] = folder  # killed members leave their control sockets behind
        for count in options.members:
            results = [measure(kind, count, options) for kind in KINDS]
            for rate in results[0]:
                columns = [column for each in results for column in zip(*each[rate], strict=True)]
                cells = map(harness.format_cell, columns)
                print(f"| {count} | {rate} | {' | '.join(cells)} |", flush=True)
    harness.finish()


if __name__ == "__main__":
    main()
