"""Time until all members see a member that was killed and immediately restarted."""

from __future__ import annotations

import time
from collections.abc import Sequence

from common.harness import Measure, print_measures, print_note

from detection.arena import Arena, pump_all
from detection.sides import GO

BACK_SECONDS = 60.0
AIM_SECONDS = 2.0
IN_FLIGHT_SECONDS = 12.0
"""Seconds for which suspicions of the old process may still be in flight."""


def return_all(arenas: Sequence[Arena], times: int) -> dict[str, list[float]]:
    """Kill and restart a member, ``times`` times on its old port and as often on a new port.

    Return the seconds from the launch, by cluster and port. memberlist is only restarted on its old
    port, because it accepts a known name only at the old address.

    Raises:
        RuntimeError: A member never saw the new process.
    """
    found: dict[str, list[float]] = {}
    for number in range(times):
        for same_port in (True, False):
            for arena in arenas:
                if not same_port and arena.side.name == GO:
                    continue
                where = "same port" if same_port else "other port"
                found.setdefault(f"{arena.side.name}: at once, {where}", []).append(
                    _restart(arena, same_port=same_port)
                )
            pump_all(arenas, 2.0)
        print_note(f"restart {number + 1} of {times}")
    return found


def _restart(arena: Arena, *, same_port: bool) -> float:
    victim = arena.rng.choice(arena.names)
    exemption = arena.exempt(victim, since=arena.kill(victim))
    lifetime = arena.launch(victim, same_port=same_port)
    arena.wait(
        lambda: (
            arena.is_converged() and all(view[victim] == lifetime for view in arena.views.values())
        ),
        f"all see {victim} again",
        BACK_SECONDS,
    )
    launched = arena.agents[victim].launched
    seen = max(
        event.at
        for event in arena.log
        if event.at >= launched and event.subject == victim and event.meta == lifetime
    )
    exemption.until = time.monotonic() + IN_FLIGHT_SECONDS
    return seen - launched


def report_returns(found: dict[str, list[float]]) -> None:
    """Print the restart times, which include Python's start-up."""
    measures = [Measure(how, "s", seconds, AIM_SECONDS) for how, seconds in found.items()]
    print_measures("Restart under the same name, from the launch of the process", measures)
