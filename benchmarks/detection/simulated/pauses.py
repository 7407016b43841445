"""Process pauses: the tolerated length, with and without a responsive host."""

from __future__ import annotations

from collections.abc import Iterator

from detection.simulated.tally import Tally
from detection.simulated.world import World

PAUSES = (1.5, 2.0, 2.5, 3.0, 5.0, 6.0, 8.0, 10.0, 12.0, 20.0)
SILENCES = (1.5, 2.0, 2.5, 4.0, 5.0, 6.0, 8.0, 10.0)
AFTER_SECONDS = 15.0
"""Seconds to wait after a pause, until any unrefuted suspicion would have expired."""

STALLS = ((0.02, 0.15, 10.0), (0.1, 0.6, 20.0))
"""Minimum length, maximum length and mean interval of each member's stalls, in seconds."""

STALL_SECONDS = 120.0


def pause(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Pause and resume one process, while its kernel keeps responding."""
    for seconds in PAUSES:
        yield f"N={nodes} process paused {seconds:g} s", _episode(profile, seed, nodes, seconds)


def silence(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Silence and resume a whole machine, as in a live migration."""
    for seconds in SILENCES:
        found = _episode(profile, seed, nodes, seconds, silent=True)
        yield f"N={nodes} machine silent {seconds:g} s", found


def no_streams(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Pause a process while a firewall drops all streams, so that its kernel cannot respond."""
    for seconds in (2.0, 4.0, 5.0, 8.0):
        found = _episode(profile, seed, nodes, seconds, dial_hang=1.0)
        yield f"N={nodes} no streams, process paused {seconds:g} s", found


def stalls(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Stall all members briefly and often, as machine load or garbage collection would."""
    for low, high, every in STALLS:
        world = World(profile, seed, nodes)
        for name in world.names:
            _next_stall(world, name, low, high, every)
        world.run(STALL_SECONDS)
        yield f"N={nodes} stalls of {low:g} to {high:g} s each {every:g} s", world.tally()


def _episode(
    profile: str,
    seed: int,
    nodes: int,
    seconds: float,
    *,
    silent: bool = False,
    dial_hang: float = 0.0,
) -> Tally:
    world = World(profile, seed, nodes, dial_hang=dial_hang)
    victim = world.rng.choice(world.names)
    pairs = world.pairs([victim])
    began = world.now
    if silent:
        world.simulation.links.cut(pairs)
    world.pause([victim], seconds)
    world.run(seconds)
    if silent:
        world.simulation.links.mend(pairs)
    world.run(AFTER_SECONDS)
    found = world.tally()
    found.sick_episodes = 1
    found.sick_deaths = int(world.was_declared(victim, began))
    return found


def _next_stall(world: World, name: str, low: float, high: float, every: float) -> None:
    def stall() -> None:
        seconds = world.rng.uniform(low, high)
        world.simulation.pause(name)
        world.simulation.at(seconds, lambda: world.simulation.resume(name))
        world.simulation.at(seconds + world.rng.expovariate(1 / every), stall)

    world.simulation.at(world.rng.expovariate(1 / every), stall)
