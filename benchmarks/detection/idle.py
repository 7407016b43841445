"""The cost of an idle member: packets, bytes and CPU time."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from common.harness import Measure, print_measures, print_note

from detection.arena import Arena, pump_all

SETTLE_SECONDS = 25.0
"""Seconds to wait until all updates have been gossiped and the first push/pulls are over."""

AIM_PACKETS = 1.5
AIM_BYTES = 45.0
AIM_CPU = 1.4


class Totals(NamedTuple):
    """What one member has used up to ``time``."""

    time: float
    packets: int
    bytes: int
    streams: int
    cpu_seconds: float


def rest(arenas: Sequence[Arena], seconds: float, settle: float = SETTLE_SECONDS) -> list[Measure]:
    """Measure for ``seconds``, with one sample per member."""
    print_note(f"settling for {settle:g} s, then measuring for {seconds:g} s")
    pump_all(arenas, settle)
    before = [_snapshot(arena) for arena in arenas]
    pump_all(arenas, seconds)
    after = [_snapshot(arena) for arena in arenas]
    measures = []
    for arena, first, last in zip(arenas, before, after, strict=True):
        name = arena.side.name
        packets = []
        size = []
        streams = []
        cpu = []
        for member, start in first.items():
            end = last[member]
            elapsed = end.time - start.time
            packets.append((end.packets - start.packets) / elapsed)
            size.append((end.bytes - start.bytes) / elapsed)
            streams.append((end.streams - start.streams) / elapsed)
            cpu.append((end.cpu_seconds - start.cpu_seconds) / elapsed)
        has_aims = name == "lan"
        packets_aim = AIM_PACKETS if has_aims else None
        bytes_aim = AIM_BYTES if has_aims else None
        cpu_aim = AIM_CPU if has_aims else None
        measures += [
            Measure(f"{name}: packets", "1/s", packets, packets_aim, by_mean=True),
            Measure(f"{name}: bytes of packets", "1/s", size, bytes_aim, by_mean=True),
            Measure(f"{name}: streams opened", "1/s", streams),
            Measure(f"{name}: CPU", "ms/s", [1000 * each for each in cpu], cpu_aim, by_mean=True),
        ]
    return measures


def _snapshot(arena: Arena) -> dict[str, Totals]:
    """Return the current totals of each member."""
    responses = arena.fetch_statistics()
    return {
        name: Totals(
            response["time"],
            response["packets"],
            response["bytes"],
            response["streams"],
            arena.agents[name].cpu_seconds(),
        )
        for name, response in responses.items()
    }


def report_rest(n: int, measures: Sequence[Measure]) -> None:
    """Print the idle cost per member."""
    print_measures(f"Idle cost per member, N={n} (targets apply to the mean)", measures)
