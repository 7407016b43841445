"""Faults that hit many members at once: kills, vanished hosts and a split.

Each run has new clusters, because a fault leaves health scores and tombstones behind. The runs of
a network fault wait for minutes and are nearly idle, so they overlap, each on a network of its own.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from detection.arena import BACK, FAILED, STEP_SECONDS, Arena, pump_all, wait_all
from detection.compared.plan import Plan
from detection.compared.results import OVER_LIMIT, Results
from detection.namespaces import Network, check_namespaces


def kill_two(plan: Plan, results: Results) -> None:
    """Kill two of three members."""
    _kill(plan, results, n=3, count=2)


def kill_half(plan: Plan, results: Results) -> None:
    """Kill half of the members."""
    _kill(plan, results, n=plan.members, count=plan.members // 2)


def _kill(plan: Plan, results: Results, n: int, count: int) -> None:
    row = f"{count} of {n} killed, until the rest know (s)"
    for _ in range(plan.runs):
        with plan.clusters(n) as arenas:
            plan.settle(arenas)
            victims = plan.rng.sample(arenas[0].names, count)
            killed_at = {arena: _kill_together(arena, victims) for arena in arenas}
            durations = time_until(partial(detected_at, victims=victims), killed_at, plan.limit)
        for arena, seconds in durations.items():
            results.add(row, arena.side.name, seconds)


def _kill_together(arena: Arena, victims: Collection[str]) -> float:
    at = time.monotonic()
    # `kill` waits for the exit, during which the later victims would report the earlier ones.
    for victim in victims:
        arena.signal(victim, signal.SIGKILL)
    for victim in victims:
        arena.kill(victim)
    return at


def cut_off_two(plan: Plan, results: Results) -> None:
    """Take down the links of two of three hosts."""
    with _networks(plan, 3) as (networks, arenas):
        cut_at: dict[Arena, float] = {}
        for network, hosted in networks.items():
            cut_at |= dict.fromkeys(hosted, time.monotonic())
            network.plug(1, connected=False)
            network.plug(2, connected=False)
        victims = arenas[0].names[1:]
        durations = time_until(partial(detected_at, victims=victims), cut_at, plan.limit)
    for arena, seconds in durations.items():
        results.add("2 of 3 cut off, until the third knows (s)", arena.side.name, seconds)


def heal_split(plan: Plan, results: Results) -> None:
    """Split the hosts into halves, and connect them again.

    Raises:
        RuntimeError: The halves did not declare each other failed, so there is nothing to heal.
    """
    half = plan.hosts // 2
    with _networks(plan, plan.hosts) as (networks, arenas):
        for network in networks:
            network.split(range(half))
        pump_all(arenas, plan.split_seconds)
        is_split = partial(_is_split, half=half)
        wait_all(arenas, is_split, "the halves declare each other failed", plan.limit)

        connected_at: dict[Arena, float] = {}
        for network, hosted in networks.items():
            connected_at |= dict.fromkeys(hosted, time.monotonic())
            network.drop([])
        durations = time_until(converged_at, connected_at, plan.limit)
    row = f"split of {plan.hosts} ends, until all see each other (s)"
    for arena, seconds in durations.items():
        results.add(row, arena.side.name, seconds)


def _is_split(arena: Arena, half: int) -> bool:
    halves = (arena.names[:half], arena.names[half:])
    return all(detected_at(arena, victims) is not None for victims in halves)


@contextmanager
def _networks(plan: Plan, n: int) -> Iterator[tuple[dict[Network, list[Arena]], list[Arena]]]:
    """Make a network for each run, and yield the settled clusters: by network, and in one list."""
    check_namespaces()
    networks = {}
    arenas = []
    with ExitStack() as stack:
        for _ in range(plan.runs):
            network = stack.enter_context(Network(n))
            networks[network] = stack.enter_context(plan.clusters(n, network.hosts))
            arenas += networks[network]
        plan.settle(arenas)
        yield networks, arenas


def detected_at(arena: Arena, victims: Collection[str]) -> float | None:
    """Return when the last survivor declared the last victim failed, or None until it has."""
    survivors = [name for name in arena.names if name not in victims]
    if any(victim in arena.views[survivor] for survivor in survivors for victim in victims):
        return None
    return max(
        event.at
        for event in arena.log
        if event.kind == FAILED and event.observer in survivors and event.subject in victims
    )


def converged_at(arena: Arena) -> float | None:
    """Return when the last member came into view, or None while a view is incomplete."""
    if not arena.is_converged():
        return None
    return max(event.at for event in arena.log if event.kind in BACK)


def time_until(
    ended_at: Callable[[Arena], float | None], began_at: dict[Arena, float], limit: float
) -> dict[Arena, float]:
    """Return for each cluster the seconds until ``ended_at`` gave a time, or ``OVER_LIMIT``."""
    durations: dict[Arena, float] = {}
    while waiting := [arena for arena in began_at if arena not in durations]:
        for arena in waiting:
            arena.pump(STEP_SECONDS)
            end = ended_at(arena)
            if end is not None:
                durations[arena] = end - began_at[arena]
            elif time.monotonic() > began_at[arena] + limit:
                durations[arena] = OVER_LIMIT
    return durations
