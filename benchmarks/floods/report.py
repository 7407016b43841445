"""The results of ``bench_floods.py``, and their tables."""

from __future__ import annotations

from collections import Counter

import attrs
from common.harness import Measure, percentile, print_measures

REPLAYS = ("replayed", "shuffled", "to-others")
"""Kinds of flood that send recorded datagrams unchanged."""


@attrs.frozen
class Result:
    """Results of one kind of flood against one kind of cluster."""

    kind: str
    sent: float
    """Datagrams per second that the flooder sent."""
    arrived: int
    """Number of datagrams that the victim read during the flood."""
    received: float
    """Datagrams per second that the victim read."""
    kernel_drops: float
    """Datagrams per second that the kernel dropped because the victim's buffer was full."""
    per_core: float
    """Datagrams that the victim read per second of its own CPU time."""
    streams: float
    """Streams per second that the flooder opened."""
    held: int
    """Number of streams that the victim had open at the end."""
    passed: int
    """Number of the flooder's datagrams that the transport passed to the engine."""
    cpu: float
    """CPU usage of the victim, in percent of one core."""
    memory_before: float
    memory_half: float
    memory_after: float
    """Resident memory of the victim in MB: before, during and shortly after the flood."""
    tick: float
    tick_p99: float
    """Maximum and p99 lag of the victim's event loop, in milliseconds."""
    lateness: float
    """Maximum lag that the engine measured since the process started, in milliseconds."""
    stalls: int
    probes: Counter[str]
    """Outcomes of all members' probes, including probes by and of the victim."""
    pings: list[float]
    """Round-trip times of an application's pings to the victim, in milliseconds."""
    pings_lost: int
    suspected: int
    failed: int
    """Suspicions and failures of real members, reported by any member. All of them are false."""
    invented: int
    """Number of members in the victim's table that do not exist."""
    counters: Counter[str]
    """Increase of the victim's counters during the flood."""


def report(title: str, results: list[Result], *, is_sealed: bool) -> None:
    """Print a row for each kind of flood, then the counters, then the targets."""
    rows = [
        (
            ("flood", "sent/s", "read/s", "dropped/s", "read/CPU s", "to engine", "streams/s"),
            ("held", "CPU %", "MB", "MB half", "MB after", "tick ms", "p99", "engine ms"),
            ("stalls", "pings", "lost", "p90 ms", "susp", "failed", "invented"),
        ),
        *((_traffic(each), _cost(each), _harm(each)) for each in results),
    ]
    flat = [tuple(cell for part in row for cell in part) for row in rows]
    widths = [max(len(row[at]) for row in flat) for at in range(len(flat[0]))]
    print(f"\nThe {title} cluster, one line for each kind of flood")
    for row in flat:
        print("  ".join(cell.rjust(width) for cell, width in zip(row, widths, strict=True)))
    print()
    for each in results:
        print(f"{each.kind}: {_format_counts(each.counters)}")
        print(f"{' ' * len(each.kind)}  probes of all members: {_format_counts(each.probes)}")
    replays = [each for each in results if each.kind in REPLAYS]
    # Skip runs with invented members, since probes of those members always fail.
    probed = [_probed(each) for each in results if not each.invented]
    # The mixed flood delays both the datagrams and the streams of a probe. Its target is only that
    # nobody is declared failed.
    suspicions = sum(result.suspected for result in results if result.kind != "mix")
    aims = [
        Measure("false suspicions, except in the mixed flood", "", [suspicions], 0),
        Measure("false failures, seen by any member", "", [sum(e.failed for e in results)], 0),
        Measure("pings to the flooded member, answered", "%", [_answered(e) for e in results]),
        Measure("probes answered, by any route", "%", probed, 100, at_least=True),
        Measure("maximum event loop lag", "ms", [each.tick for each in results], 100),
        Measure("memory growth", "MB", [e.memory_after - e.memory_before for e in results]),
    ]
    if is_sealed and replays:
        aims += [
            Measure("replays accepted", "", [sum(each.passed for each in replays)], 0),
            Measure("datagrams read during the replays", "", [float(e.arrived) for e in replays]),
        ]
    print_measures(f"The {title} cluster, one sample per kind of flood", aims)


def _traffic(each: Result) -> tuple[str, ...]:
    figures = (
        each.sent,
        each.received,
        each.kernel_drops,
        each.per_core,
        each.passed,
        each.streams,
    )
    return (each.kind, *(f"{figure:,.0f}" for figure in figures))


def _cost(each: Result) -> tuple[str, ...]:
    memory = (each.memory_before, each.memory_half, each.memory_after)
    times = (each.tick, each.tick_p99, each.lateness)
    return (
        *(str(each.held), f"{each.cpu:.0f}"),
        *(f"{figure:.1f}" for figure in (*memory, *times)),
    )


def _harm(each: Result) -> tuple[str, ...]:
    slowest = f"{percentile(each.pings, 0.9):.1f}" if each.pings else "-"
    return (
        *(str(each.stalls), str(len(each.pings)), str(each.pings_lost), slowest),
        *(str(each.suspected), str(each.failed), str(each.invented)),
    )


def _answered(each: Result) -> float:
    return 100 * len(each.pings) / max(1, len(each.pings) + each.pings_lost)


def _probed(each: Result) -> float:
    good = sum(count for name, count in each.probes.items() if name.startswith("probe_acked"))
    return 100 * good / max(1, good + each.probes["probe_failed"])


def _format_counts(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {count:,}" for name, count in counts.most_common()) or "nothing"
