"""The part of ``bench_broadcast`` with real sockets: members on loopback, in a few processes.

The two gossip modes run in turn, so that a busy machine slows both alike.
"""

from __future__ import annotations

import argparse
import time

from common.harness import Measure, percentile, print_measures, print_note
from common.processes import Child, Children

MODES = {"eager": {}, "rounds": {"eager_copies": 0}}
"""Config overrides for each mode. ``rounds`` gossips like memberlist."""

MEMBERLIST = {30: "0.57 mean", 100: "0.70 mean"}
"""memberlist's seconds to reach all members on loopback sockets, by cluster size."""

AIMS = {30: 0.05, 100: 0.06}
SETTLE_SECONDS = 2.5
"""Seconds between broadcasts, long enough for all retransmissions to end."""

CALM_SECONDS = 5.0
"""Seconds without a broadcast, in which the idle packet rate is measured."""


def sockets(options: argparse.Namespace) -> None:
    """Measure the time to reach all members and the packets per member, for each cluster size."""
    for size in options.sizes:
        measures: list[Measure] = []
        reached: list[Measure] = []
        costs: list[Measure] = []
        for mode in MODES:
            times, last, packets = _measure(size, mode, options)
            aim = AIMS.get(size) if mode == "eager" else None
            go = MEMBERLIST.get(size, "")
            what = f"{mode}: last member"
            measures.append(Measure(what, "s", last, aim, memberlist=go, by_mean=True))
            measures.append(Measure(f"{mode}: any member", "s", times))
            p99 = [percentile(last, 0.99)] if last else []
            measures.append(Measure(f"{mode}: last member, p99", "s", p99))
            share = [len(times) / ((size - 1) * options.rounds)]
            reached.append(Measure(f"{mode}: reached", "share", share))
            costs.append(Measure(f"{mode}: packets per member", "1", packets))
        where = f"N={size} on loopback sockets, {options.processes} processes"
        print_measures(f"{where}: one broadcast of {options.bytes} bytes", measures)
        print_measures("Coverage, and traffic above that of an idle cluster", [*reached, *costs])


def _measure(
    size: int, mode: str, options: argparse.Namespace
) -> tuple[list[float], list[float], list[float]]:
    """Return the seconds to each member and to the last member, and the packets per member."""
    times: list[float] = []
    last: list[float] = []
    packets: list[float] = []
    with Children() as children:
        workers = _start(children, size, mode, options.processes)
        rest = _packets_during(children, workers, CALM_SECONDS) / CALM_SECONDS
        for number in range(options.rounds):
            print_note(f"N={size} {mode}: broadcast {number + 1} of {options.rounds}")
            sender = workers[number % len(workers)]
            before = _packets(children, workers)
            started = time.monotonic()
            label = f"{mode}-{number}"
            name = f"{sender.name}-0"
            began = children.request(
                sender, "broadcast", name=name, label=label, size=options.bytes
            )["began"]
            time.sleep(SETTLE_SECONDS)
            sent = _packets(children, workers) - before
            passed = time.monotonic() - started
            arrivals = [
                moment - began
                for answer in children.request_all(workers, "arrived", label=label)
                for moment in answer["times"]
            ]
            times += arrivals
            if len(arrivals) == size - 1:
                last.append(max(arrivals))
            packets.append((sent - rest * passed) / size)
    return times, last, packets


def _start(children: Children, size: int, mode: str, processes: int) -> list[Child]:
    """Start an idle cluster whose members are spread over the processes."""
    workers = [children.worker(f"w{at}") for at in range(processes)]
    seed = ""
    for at, worker in enumerate(workers):
        count = size // processes + (at < size % processes)
        names = [f"{worker.name}-{number}" for number in range(count)]
        answer = children.request(worker, "open", names=names, **MODES[mode])
        seed = seed or next(iter(answer["addresses"].values()))
    print_note(f"N={size} {mode}: joining")
    children.request_all(workers, "join", seed=seed, expect=size)
    children.request_all(workers, "listen")
    time.sleep(2 * SETTLE_SECONDS)
    return workers


def _packets(children: Children, workers: list[Child]) -> float:
    """Return the number of datagrams that all members have sent so far."""
    answers = children.request_all(workers, "statistics")
    return sum(node["packets"] for answer in answers for node in answer["nodes"].values())


def _packets_during(children: Children, workers: list[Child], seconds: float) -> float:
    before = _packets(children, workers)
    time.sleep(seconds)
    return _packets(children, workers) - before
