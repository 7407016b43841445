"""The experiment of the Lifeguard paper: a group of members is blocked repeatedly.

C members are blocked together for D seconds, with a gap between episodes, for 45 s + D in total.
Mode *io* is the paper's: timers run, but sending and receiving are delayed until the episode ends.
Mode *pause* stops the whole process. The result of interest is which other members are declared
failed.
"""

from __future__ import annotations

from collections.abc import Iterator

from detection.simulated.tally import Tally
from detection.simulated.world import World

SIZES = (1, 8, 32)
EPISODE_SECONDS = (0.512, 2.048, 8.192, 32.768)
GAPS = (0.064, 2.048)
BASE_SECONDS = 45.0


def grid_io(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Repeatedly block the I/O of several members, while their timers keep running."""
    return _cells(profile, seed, nodes, "io")


def grid_pause(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Repeatedly pause several processes at the same time."""
    return _cells(profile, seed, nodes, "pause")


def _cells(profile: str, seed: int, nodes: int, mode: str) -> Iterator[tuple[str, Tally]]:
    """Yield one result for each group size and episode length, summed over both gaps."""
    for episode in EPISODE_SECONDS:
        for size in sorted({min(size, nodes // 4) for size in SIZES}):
            total = Tally()
            for gap in GAPS:
                total += cell(profile, seed, nodes, mode, size, episode, gap)
            total.runs = 1
            yield f"N={nodes} {mode} C={size} D={episode:g} s", total


def cell(
    profile: str, seed: int, nodes: int, mode: str, size: int, episode: float, gap: float
) -> Tally:
    """Run one cell of the grid."""
    world = World(profile, seed, nodes)
    blocked = world.rng.sample(world.names, size)
    world.impaired.update(blocked)
    duration = BASE_SECONDS + episode
    episodes = int(duration / (episode + gap))
    ends = world.now + duration
    deaths = 0
    for _ in range(episodes):
        began = world.now
        if mode == "io":
            world.block(blocked, episode)
        else:
            world.pause(blocked, episode)
        world.run(episode + gap)
        deaths += sum(world.was_declared(name, began) for name in blocked)
    world.run(max(0.0, ends - world.now))
    found = world.tally()
    found.sick_episodes = episodes * size
    found.sick_deaths = deaths
    return found
