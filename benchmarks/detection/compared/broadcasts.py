"""Broadcasts at a steady rate: the share that is delivered, and the CPU time of a delivery."""

from __future__ import annotations

import time

from detection.arena import Arena
from detection.compared.plan import Plan
from detection.compared.results import Results

RATES = (10, 100)
PAYLOAD_BYTES = 32
GRACE_SHARE = 0.5
"""Time after the last broadcast in which deliveries still count, as a share of the sending time."""


def broadcast(plan: Plan, results: Results) -> None:
    """Broadcast at each rate. The contenders take turns, so that they do not compete for cores."""
    with plan.clusters(plan.members) as arenas:
        plan.settle(arenas)
        for rate in RATES:
            for run in range(plan.runs):
                for arena in arenas:
                    _one_run(plan, results, arena, rate, batch=f"{rate}.{run}")


def _one_run(plan: Plan, results: Results, arena: Arena, rate: int, batch: str) -> None:
    count = max(1, round(rate * plan.broadcast_seconds))
    cpu_before = _cpu_seconds(arena)
    began = time.monotonic()
    for number in range(count):
        # Members count by batch, so that a late delivery does not count for the next run.
        payload = f"{batch}:{number}:".ljust(PAYLOAD_BYTES, "x")
        sender = arena.agents[arena.rng.choice(arena.names)]
        sender.send_command("broadcast", payload=payload)
        next_at = began + (number + 1) / rate
        arena.pump(next_at - time.monotonic())
    arena.pump(GRACE_SHARE * plan.broadcast_seconds)
    cpu = _cpu_seconds(arena) - cpu_before

    responses = arena.fetch_statistics().values()
    delivered = sum(response["deliveries"].get(batch, 0) for response in responses)
    expected = count * (plan.members - 1)
    row = f"{rate} broadcasts/s among {plan.members}"
    results.add(f"{row}, delivered (%)", arena.side.name, 100 * delivered / expected)
    if delivered:
        results.add(f"{row}, CPU per delivery (ms)", arena.side.name, 1000 * cpu / delivered)


def _cpu_seconds(arena: Arena) -> float:
    return sum(child.cpu_seconds() for child in arena.agents.values())
