"""The time and memory that a new process needs to become a member."""

from __future__ import annotations

from detection.compared.faults import converged_at
from detection.compared.plan import Plan
from detection.compared.results import Results


def start_process(plan: Plan, results: Results) -> None:
    """Measure the second member of a cluster, whose files the first has put in the page cache."""
    for _ in range(plan.runs):
        with plan.clusters(2) as arenas:
            for arena in arenas:
                newcomer = arena.agents[arena.names[1]]
                seconds = converged_at(arena) - newcomer.launched
                side = arena.side.name
                results.add("new process, until it has joined (ms)", side, 1000 * seconds)
                results.add("new process, memory (MB)", side, newcomer.resident_megabytes())
