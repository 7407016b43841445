"""Packet loss: light loss in an idle cluster, 25 % loss, and bursts of loss."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from detection.simulated.tally import Tally
from detection.simulated.world import World

HEAVY_LOSS = 0.25
HEAVY_SECONDS = 600.0
REST_LOSSES = (0.0, 0.01, 0.05)
REST_SECONDS = 120.0

BURST_EVERY = 5.0
BURST_MEAN = 0.3
"""Mean burst length in seconds. Bursts and gaps are exponential; a host is cut off 6 % of the
time.
"""

RACK_EVERY = 20.0
RACK_SIZE = 8
"""Number of hosts behind one switch, whose bursts coincide."""

BURST_SECONDS = 300.0


def lossy(loss: float) -> dict[str, Any]:
    """Return link faults that apply the packet loss to streams as well.

    A connection is established in time only if neither the SYN nor its reply is lost, since the
    kernel retransmits after one second at the earliest.
    """
    return {"loss": loss, "dial_hang": 1.0 - (1.0 - loss) ** 2}


def loss(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Drop a quarter of all packets for ten minutes."""
    world = World(profile, seed, nodes, **lossy(HEAVY_LOSS))
    world.run(HEAVY_SECONDS)
    yield f"N={nodes} {HEAVY_LOSS:.0%} loss, {HEAVY_SECONDS:g} s", world.tally()


def killed_in_loss(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Fail a member while a quarter of all packets are dropped."""
    for gone in (False, True):
        world = World(profile, seed, nodes, **lossy(HEAVY_LOSS))
        victim = world.rng.choice(world.names)
        (world.remove_host if gone else world.kill)(victim)
        deaths = Tally()
        world.watch_deaths([victim], deaths)
        deaths += world.tally()
        how = "host gone" if gone else "process killed"
        yield f"N={nodes} {how}, {HEAVY_LOSS:.0%} loss", deaths


def rest(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Measure the traffic and false suspicions of an idle cluster with little or no loss."""
    for share in REST_LOSSES:
        world = World(profile, seed, nodes, **lossy(share))
        world.run(REST_SECONDS)
        yield f"N={nodes} at rest, {share:.0%} loss", world.tally()


def bursts(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Briefly drop all packets of single hosts, or of whole racks."""
    world = World(profile, seed, nodes)
    for name in world.names:
        _next_burst(world, [name], BURST_EVERY, BURST_MEAN)
    world.run(BURST_SECONDS)
    yield f"N={nodes} bursts of {BURST_MEAN:g} s at each host", world.tally()

    world = World(profile, seed, nodes)
    for first in range(0, nodes, RACK_SIZE):
        _next_burst(world, world.names[first : first + RACK_SIZE], RACK_EVERY, 4 * BURST_MEAN)
    world.run(BURST_SECONDS)
    yield f"N={nodes} bursts of {4 * BURST_MEAN:g} s at racks of {RACK_SIZE}", world.tally()


def _next_burst(world: World, names: list[str], every: float, mean: float) -> None:
    """Schedule recurring short outages of these hosts."""
    inside = set(names)
    pairs = [
        pair for pair in world.pairs(names) if not (len(names) > 1 and inside.issuperset(pair))
    ]
    links = world.simulation.links
    rng = world.rng

    def start() -> None:
        links.cut(pairs)
        world.simulation.at(min(rng.expovariate(1 / mean), 2.5), end)

    def end() -> None:
        links.mend(pairs)
        world.simulation.at(rng.expovariate(1 / every), start)

    world.simulation.at(rng.expovariate(1 / every), start)
