"""Measure a write followed by cluster.confirm(), beside Redis's SET and WAIT.

Each member is a process with the default settings and encryption. One of them
writes: each of its callers sets a key to 100 bytes, waits for the confirmation,
and starts again. The writes replace 1,000 keys in turn.

Redis has as many servers as there are members: a primary and its replicas,
without encryption. Its client is one more process of the same kind: redis-py on
asyncio and threads, and no library on trio. It has a connection for each caller,
and sends SET and a WAIT for all replicas in one packet. Beside expiring keys, SET
has the option EX.

Each kind of program runs with two members. Trio also runs with eight, and with
stores. With a quorum, three members on asyncio each have an address of their own.

With stores, each member has its own, and each Redis server runs with
"appendfsync always". Both write to the directory for temporary files. Set
TMPDIR if that is in memory, where a sync costs nothing.

Columns:
  latency: The median time from a write until its confirmation.
  CPU: The time of all processes for one write. It includes a pause after the
      round, because gossip about the writes goes on after their confirmation.
  rate: The confirmed writes a second, of all callers together.

The contenders take turns, after one round to warm up. Figures are the median
and range of the rounds, and ratios are taken within each round.

The default run takes about seven minutes. This runs one row in a few seconds:

  bench_confirm.py --clusters asyncio --kinds shared --callers 64 --rounds 1
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from common import harness
from common.brokers import find_missing, start_broker
from common.contenders import Contender, parse_source

OURS = "trio-gossip"
KINDS = ("shared", "expiring")
COLUMNS = ("latency, ms", "CPU, ms", "writes a second")


class Setup(NamedTuple):
    """A cluster, and the share of Redis's rate that it should reach with 64 callers."""

    program: str
    members: int
    has_stores: bool = False
    has_quorum: bool = False
    target: float | None = None


CLUSTERS = {
    "trio": Setup("trio", 2, target=0.5),
    "asyncio": Setup("asyncio", 2, target=0.33),
    "threads": Setup("threads", 2),
    "eight": Setup("trio", 8),
    "stores": Setup("trio", 2, has_stores=True),
    "quorum": Setup("asyncio", 3, has_quorum=True),
}


class Writers(Contender):
    """The processes of one contender, of which the first worker writes."""

    MODULE = "confirm.process"

    def play(self, kind, callers, options):
        """Run one round, and return a figure for each column."""
        values = {"kind": kind, "callers": callers, "seconds": options.seconds}
        spent = self.cpu_seconds()
        result = self._children.request(self._workers[0], "write", **values)["result"]
        time.sleep(options.pause)
        spent = self.cpu_seconds() - spent
        writes = result["writes"]
        return 1000 * result["median"], 1000 * spent / writes, writes / result["seconds"]


class Members(Writers):
    def __init__(self, stack, count, checkout):
        super().__init__(stack, "ours", checkout, [[]] * count)

    def start_profiles(self):
        self._children.request_all(self._workers, "start_profile")

    def save_profiles(self, folder):
        folder.mkdir(parents=True, exist_ok=True)
        paths = [{"path": str(folder / f"{worker.name}.prof")} for worker in self._workers]
        self._request_each("save_profile", paths)


class RedisServers(Writers):
    def __init__(self, stack, count, has_stores):
        arguments = ["--repl-diskless-sync-delay", "0"]
        if has_stores:
            arguments += ["--appendonly", "yes", "--appendfsync", "always"]
        super().__init__(stack, "redis", harness.ROOT, [[]], arguments)
        primary = self._address.split(":")
        for _ in range(count - 1):
            replica, _ = start_broker("redis", stack, *arguments, "--replicaof", *primary)
            self._pids.append(replica.pid)
        self._children.request(self._workers[0], "wait_replicas", count=count - 1)


def measure(contenders, kind, callers, options):
    """Return the samples of each column, by contender."""
    rounds = defaultdict(list)
    for number in range(options.rounds + 1):
        for label in reversed(contenders) if number % 2 else contenders:
            figures = contenders[label].play(kind, callers, options)
            if number:  # round 0 is the warm-up
                rounds[label].append(figures)
    return {label: list(zip(*rounds[label], strict=True)) for label in contenders}


def report(title, samples, target):
    rows = dict(samples)
    verdict = ""
    if "redis" in samples:
        columns = zip(samples[OURS], samples["redis"], strict=True)
        rows["ratio"] = [[a / b for a, b in zip(*pair, strict=True)] for pair in columns]
        *_, rates = rows["ratio"]
        verdict = harness.Measure(title, "", rates, target, at_least=True).verdict
    print(f"\n{title}; load {harness.load_average():.1f}")
    print(" " * 14 + "".join(f"{column:>28}" for column in COLUMNS))
    for label, columns in rows.items():
        print(f"  {label:12}" + "".join(f"{harness.format_cell(each):>28}" for each in columns))
    if verdict:
        print(f"  at least {target} of Redis's rate: {verdict}")


def run_cluster(name, options):
    """Start a cluster and as many Redis servers, and measure their rows."""
    setup = CLUSTERS[name]
    count = setup.members
    with ExitStack() as stack:
        settings = {
            "program": setup.program,
            "stores": setup.has_stores and stack.enter_context(tempfile.TemporaryDirectory()),
            "quorum": setup.has_quorum and [f"127.0.0.{1 + at}" for at in range(count)],
        }
        os.environ["BENCH_SETTINGS"] = json.dumps(settings)  # the workers inherit it
        members = Members(stack, count, harness.ROOT)
        contenders = {OURS: members}
        contenders |= {label: Members(stack, count, path) for label, path in options.beside}
        if not options.without_redis:
            contenders["redis"] = RedisServers(stack, count, setup.has_stores)
        time.sleep(options.settle)
        if options.profile:
            members.start_profiles()
        for kind, callers in itertools.product(options.kinds, options.callers):
            title = f"{name}: {count} members on {setup.program}, {kind} keys, callers: {callers}"
            target = setup.target if callers == 64 else None
            report(title, measure(contenders, kind, callers, options), target)
        if options.profile:
            members.save_profiles(options.profile / name)


def parse_options():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--clusters", nargs="+", choices=CLUSTERS, default=CLUSTERS, help="clusters to run")
    add("--callers", nargs="+", type=int, default=[1, 64], help="numbers of concurrent callers")
    add("--kinds", nargs="+", choices=KINDS, default=KINDS, help="kinds of key")
    add(
        "--beside",
        nargs="+",
        type=parse_source,
        default=[],
        metavar="LABEL=CHECKOUT",
        help="further source trees to measure",
    )
    add("--rounds", type=int, default=3, help="number of rounds")
    add("--seconds", type=float, default=1, help="duration of a round")
    add("--pause", type=float, default=1, help="seconds after a round that count as its CPU time")
    add("--settle", type=float, default=2, help="seconds between the start and the first round")
    add("--without-redis", action="store_true", help="measure only trio-gossip")
    add("--profile", type=Path, metavar="FOLDER", help="save a cProfile file of each member")
    add("--quick", action="store_true", help="run one tiny round of each row")
    options = parser.parse_args()
    if options.quick:
        vars(options).update(rounds=1, seconds=0.05, pause=0, settle=0)
    return options


def main():
    options = parse_options()
    shown = ("rounds", "seconds", "pause")
    harness.describe_run("Confirmed writes", {name: getattr(options, name) for name in shown})
    if missing := find_missing("redis"):
        print(f"\nredis is left out: {missing}")
        options.without_redis = True
    with tempfile.TemporaryDirectory() as folder:
        os.environ["XDG_RUNTIME_DIR"] = folder  # killed members leave their control sockets behind
        for name in options.clusters:
            run_cluster(name, options)
    harness.finish()


if __name__ == "__main__":
    main()
