"""The cost of an idle member: packets, bytes and CPU time."""

from __future__ import annotations

from collections.abc import Sequence

from common.harness import Measure, print_measures, print_note

from detection.arena import Arena, pump_all

SETTLE_SECONDS = 25.0
"""Seconds to wait until all updates have been gossiped and the first push/pulls are over."""

AIM_PACKETS, AIM_BYTES, AIM_CPU = 1.5, 45.0, 1.4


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
        rates = [
            [
                (last[member][at] - first[member][at]) / (last[member][0] - first[member][0])
                for member in first
            ]
            for at in range(1, 5)
        ]
        packets, size, streams, cpu = rates
        aims = (AIM_PACKETS, AIM_BYTES, AIM_CPU) if name == "lan" else (None, None, None)
        measures += [
            Measure(f"{name}: packets", "1/s", packets, aims[0], by_mean=True),
            Measure(f"{name}: bytes of packets", "1/s", size, aims[1], by_mean=True),
            Measure(f"{name}: streams opened", "1/s", streams),
            Measure(f"{name}: CPU", "ms/s", [1000 * each for each in cpu], aims[2], by_mean=True),
        ]
    return measures


def _snapshot(arena: Arena) -> dict[str, tuple[float, ...]]:
    """Return the current time, packets, bytes, streams and CPU seconds of each member."""
    responses = arena.fetch_statistics()
    return {
        name: (
            *(response["time"], response["packets"], response["bytes"], response["streams"]),
            arena.agents[name].cpu_seconds(),
        )
        for name, response in responses.items()
    }


def report_rest(n: int, measures: Sequence[Measure]) -> None:
    """Print the idle cost per member."""
    print_measures(f"Idle cost per member, N={n} (targets apply to the mean)", measures)
