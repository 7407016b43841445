"""Pauses by SIGSTOP, of one member at a time. No member should be declared failed."""

from __future__ import annotations

import signal
from collections.abc import Sequence

from common.harness import print_note

from detection.arena import FAILED, SUSPECTED, Arena, pump_all
from detection.tables import print_table

STOPS = (2.0, 5.0, 9.0)
AFTER_SECONDS = 4.0
"""Seconds to wait after a pause, until suspicions of the paused member have been resolved."""


def stop_all(
    arenas: Sequence[Arena], times: int, stops: Sequence[float] = STOPS
) -> dict[float, dict[str, list[tuple[int, int, int]]]]:
    """Pause a member of each cluster, ``times`` times for each length.

    Return, by length and contender, three counts per pause: observers that suspected the member,
    observers that declared it failed, and failures of other members.
    """
    found: dict[float, dict[str, list[tuple[int, int, int]]]] = {}
    for seconds in stops:
        results = {arena.side.name: [] for arena in arenas}
        found[seconds] = results
        for number in range(times):
            stopped: dict[Arena, tuple[str, float]] = {}
            exemptions = []
            for arena in arenas:
                victim = arena.rng.choice(arena.names)
                at = arena.signal(victim, signal.SIGSTOP)
                stopped[arena] = (victim, at)
                exemptions.append(arena.exempt(victim, since=at))
            try:
                pump_all(arenas, seconds)
            finally:
                for arena, (victim, _) in stopped.items():
                    arena.signal(victim, signal.SIGCONT)
            pump_all(arenas, AFTER_SECONDS + arenas[0].rng.random())
            for arena, exemption in zip(arenas, exemptions, strict=True):
                victim, at = stopped[arena]
                exemption.until = at + seconds + AFTER_SECONDS
                others = [
                    event for event in arena.false_positives(FAILED, at) if event.subject != victim
                ]
                results[arena.side.name].append(
                    (
                        len(arena.first_reports(victim, SUSPECTED, at)),
                        len(arena.first_reports(victim, FAILED, at)),
                        len(others),
                    )
                )
                arena.wait(arena.is_converged, "the cluster converges again")
            print_note(f"stopped {seconds:g} s, {number + 1} of {times}")
    return found


def report_stops(found: dict[float, dict[str, list[tuple[int, int, int]]]]) -> None:
    """Print how often a paused member was suspected and declared failed."""
    rows = [
        (
            f"{seconds:g} s",
            name,
            f"{len(results)}",
            f"{sum(suspected > 0 for suspected, _, _ in results)}",
            f"{sum(failed > 0 for _, failed, _ in results)}",
            f"{sum(others for _, _, others in results)}",
            ("ok" if not any(f or o for _, f, o in results) else "MISSED") if name == "lan" else "",
        )
        for seconds, sides in found.items()
        for name, results in sides.items()
    ]
    head = ("SIGSTOP for", "", "times", "suspected", "declared failed", "others failed", "")
    print_table("Suspicions and failures caused by a paused process", head, rows, left=(0, 1))
