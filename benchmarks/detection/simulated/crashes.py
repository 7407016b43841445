"""Crash failures: a killed process, a vanished host, mass failures, and a hung process."""

from __future__ import annotations

from collections.abc import Iterator

from detection.simulated.tally import Tally
from detection.simulated.world import World

MASS_SHARES = (0.3, 0.6)
SMALL = (2, 3, 5)
AFTERMATH_SECONDS = 5.0
"""Seconds for which false positives are still counted after all members know of a failure."""


def killed(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Kill a process. Its host stays up and refuses traffic to the port."""
    world = World(profile, seed, nodes)
    victim = world.rng.choice(world.names)
    world.kill(victim)
    yield f"N={nodes} process killed", _watched(world, [victim])


def host_gone(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Remove a host, so that traffic to it gets no reply."""
    world = World(profile, seed, nodes)
    victim = world.rng.choice(world.names)
    world.remove_host(victim)
    yield f"N={nodes} host gone", _watched(world, [victim])


def small(profile: str, seed: int, _: int) -> Iterator[tuple[str, Tally]]:
    """Fail a member in clusters of two, three and five, which have few or no intermediaries."""
    for size in SMALL:
        yield from killed(profile, seed, size)
        yield from host_gone(profile, seed, size)


def mass(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Fail many members at the same moment."""
    for share in MASS_SHARES:
        for gone in (False, True):
            world = World(profile, seed, nodes)
            victims = world.rng.sample(world.names, round(share * nodes))
            for victim in victims:
                if gone:
                    world.remove_host(victim)
                else:
                    world.kill(victim)
            how = "hosts gone" if gone else "processes killed"
            yield f"N={nodes} {share:.0%} {how}", _watched(world, victims)


def hung(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Hang a process forever, while its kernel keeps accepting connections."""
    world = World(profile, seed, nodes)
    victim = world.rng.choice(world.names)
    world.pause([victim], 1e6)
    yield f"N={nodes} process hangs for ever", _watched(world, [victim])


def _watched(world: World, victims: list[str]) -> Tally:
    deaths = Tally()
    world.watch_deaths(victims, deaths)
    world.run(AFTERMATH_SECONDS)
    deaths += world.tally()
    return deaths
