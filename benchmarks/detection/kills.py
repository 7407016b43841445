"""Detection time after SIGKILL. Each round kills and restarts one member in every cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import attrs
from common.harness import Measure, print_measures, print_note

from detection.arena import FAILED, SUSPECTED, Arena, pump_all, wait_all

GONE_SECONDS = 60.0
BACK_SECONDS = 60.0
"""Timeout for a restart. It exceeds the push/pull interval, which repairs missed gossip."""

IN_FLIGHT_SECONDS = 2.0
"""Seconds for which a probe of the old process may still be in flight after the restart."""

AIM_N = 30
AIM_KNOWN = 0.1
AIM_BACK = 2.0


@attrs.define
class Deaths:
    """Seconds from SIGKILL to each stage of detection, for all victims of one contender."""

    suspected: list[float] = attrs.Factory(list)
    first: list[float] = attrs.Factory(list)
    known: list[float] = attrs.Factory(list)
    back: list[float] = attrs.Factory(list)
    """Seconds from the relaunch of the process until all members see it."""


class Kill(NamedTuple):
    """A killed member, and the time of its SIGKILL."""

    victim: str
    at: float


def kill_all(arenas: Sequence[Arena], kills: int) -> dict[str, Deaths]:
    """Kill one member of each cluster, ``kills`` times.

    After an error, the events observed so far remain in the clusters' own logs.

    Raises:
        RuntimeError: A member never learned of a failure or a restart.
    """
    found = {arena.side.name: Deaths() for arena in arenas}
    for number in range(kills):
        _one_round(arenas, found)
        seen = ", ".join(
            f"{name} {deaths.suspected[-1]:.2f} / {deaths.known[-1]:.2f}"
            for name, deaths in found.items()
        )
        print_note(f"kill {number + 1}: first suspicion / all know: {seen}")
    return found


def _one_round(arenas: Sequence[Arena], found: dict[str, Deaths]) -> None:
    # Wait a random time: kills at a fixed phase of the probe interval would bias the sample.
    pump_all(arenas, 1.0 + arenas[0].rng.random())
    killed: dict[Arena, Kill] = {}
    exemptions = []
    for arena in arenas:
        victim = arena.rng.choice(arena.names)
        killed[arena] = Kill(victim, arena.kill(victim))
        exemptions.append(arena.exempt(victim, since=killed[arena].at))
    wait_all(
        arenas,
        lambda arena: (
            len(arena.first_reports(killed[arena].victim, FAILED, killed[arena].at))
            == len(arena.agents)
        ),
        "all members know of the failure",
        GONE_SECONDS,
    )
    lifetimes: dict[Arena, str] = {}
    for arena, (victim, at) in killed.items():
        deaths = found[arena.side.name]
        failed = arena.first_reports(victim, FAILED, at).values()
        suspected = arena.first_reports(victim, SUSPECTED, at).values()
        deaths.first.append(min(failed) - at)
        deaths.known.append(max(failed) - at)
        deaths.suspected.append(min((*suspected, min(failed))) - at)
        lifetimes[arena] = arena.launch(victim)
    wait_all(
        arenas,
        lambda arena: (
            arena.is_converged()
            and all(view[killed[arena].victim] == lifetimes[arena] for view in arena.views.values())
        ),
        "all members see the restart",
        BACK_SECONDS,
    )
    for arena, exemption in zip(arenas, exemptions, strict=True):
        victim = killed[arena].victim
        launched = arena.agents[victim].launched
        seen = [
            event.at
            for event in arena.log
            if event.at >= launched and event.subject == victim and event.meta == lifetimes[arena]
        ]
        found[arena.side.name].back.append(max(seen) - launched)
        exemption.until = max(seen) + IN_FLIGHT_SECONDS


def report_kills(n: int, found: dict[str, Deaths], arenas: Sequence[Arena]) -> None:
    """Print the detection times and the false positives."""
    measures = []
    for name, deaths in found.items():
        aim = AIM_KNOWN if name == "lan" and n == AIM_N else None
        measures += [
            Measure(f"{name}: first suspicion anywhere", "s", deaths.suspected),
            Measure(f"{name}: first declares it failed", "s", deaths.first),
            Measure(f"{name}: all others know", "s", deaths.known, aim, by_mean=True),
            Measure(f"{name}: restarted, seen by all", "s", deaths.back, AIM_BACK),
        ]
    print_measures(f"Time from SIGKILL to one of {n} members (few samples: p99 = max)", measures)
    report_false_positives(arenas)


def report_false_positives(arenas: Sequence[Arena], since: float = 0.0) -> None:
    """Print the number of suspicions and failures of healthy members."""
    print()
    for arena in arenas:
        suspected = arena.false_positives(SUSPECTED, since)
        failed = arena.false_positives(FAILED, since)
        print(
            f"{arena.side.name}: false positives: {len(suspected)} suspicions,"
            f" {len(failed)} failures (events, counted at each observer)"
        )
