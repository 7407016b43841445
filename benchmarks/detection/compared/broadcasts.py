"""Broadcasts at a steady rate: the share that is delivered, how soon, and for how much CPU time."""

from __future__ import annotations

import statistics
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
    sent_at: dict[str, float] = {}
    cpu_before = _cpu_seconds(arena)
    began = time.monotonic()
    for number in range(count):
        # The batch keeps a late delivery from counting for the next run.
        payload = f"{batch}:{number}:".ljust(PAYLOAD_BYTES, "x")
        sender = arena.agents[arena.rng.choice(arena.names)]
        sent_at[payload] = time.monotonic()
        sender.send_command("broadcast", payload=payload)
        next_at = began + (number + 1) / rate
        arena.pump(next_at - time.monotonic())
    arena.pump(GRACE_SHARE * plan.broadcast_seconds)
    cpu = _cpu_seconds(arena) - cpu_before

    delays = _fetch_delays(arena, sent_at)
    delivered = sum(len(of_broadcast) for of_broadcast in delays)
    receivers = plan.members - 1
    expected = count * receivers
    row = f"{rate} broadcasts/s among {plan.members}"
    results.add(f"{row}, delivered (%)", arena.side.name, 100 * delivered / expected)
    if delivered:
        results.add(f"{row}, CPU per delivery (ms)", arena.side.name, 1000 * cpu / delivered)
    if times := times_to_reach_all(delays, receivers):
        median = statistics.median(times)
        results.add(f"{row}, until all have one (ms)", arena.side.name, 1000 * median)


def times_to_reach_all(delays: list[list[float]], receivers: int) -> list[float]:
    """Return the delay of the last delivery, for each broadcast that reached all receivers."""
    return [max(of_broadcast) for of_broadcast in delays if len(of_broadcast) == receivers]


def _fetch_delays(arena: Arena, sent_at: dict[str, float]) -> list[list[float]]:
    """Return the seconds that each delivery took, in one list for each payload of ``sent_at``."""
    delays: dict[str, list[float]] = {payload: [] for payload in sent_at}
    for response in arena.fetch_statistics().values():
        for delivery in response["deliveries"]:
            payload = delivery["payload"]
            if payload in sent_at:
                delays[payload].append(delivery["time"] - sent_at[payload])
    return list(delays.values())


def _cpu_seconds(arena: Arena) -> float:
    return sum(child.cpu_seconds() for child in arena.agents.values())
