"""Simulated clusters that send numbered broadcasts."""

from __future__ import annotations

from functools import partial

from trio_gossip.testing import Simulation

NAMES = [f"n{number}" for number in range(10)]
SENDERS = ("n2", "n5")


def send_broadcasts(simulation: Simulation, count: int, rate: float) -> None:
    """Broadcast sequence numbers from both senders, some of them in large broadcasts."""
    for number in range(count):
        size = 3000 if number % 25 == 7 else 20
        payload = (b"%d" % number).ljust(size)
        for name in SENDERS:
            simulation.at(number / rate, partial(simulation.do, name, "broadcast", payload))
    simulation.run(count / rate)


def clustered(seed: int, *, loss: float) -> Simulation:
    simulation = Simulation(seed, latency=(0.0005, 0.02), loss=loss, reorder=0.2)
    simulation.start_converged(NAMES, broadcasts_in_order=True)
    simulation.run(5.0)
    return simulation
