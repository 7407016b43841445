"""Churn: members join, leave and restart, also while others are impaired."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from detection.simulated.tally import Tally
from detection.simulated.world import World

CHURN_SECONDS = 120.0
CHURN_EVERY = 3.0
EPISODE_SECONDS = 2.048
EPISODE_GAP = 2.048
EPISODE_MEMBERS = 8
DOWN_SECONDS = (0.2, 0.5, 1.0, 2.0, 4.0)


def churn(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Simulate constant joins and leaves while eight members are repeatedly blocked or paused."""
    for mode in ("io", "pause"):
        world = World(profile, seed, nodes)
        impaired = world.rng.sample(world.names[1:], min(EPISODE_MEMBERS, nodes // 4))
        world.impaired.update(impaired)
        churn_counts: Counter[str] = Counter()
        _keep_churning(world, impaired, churn_counts)
        ends = world.now + CHURN_SECONDS
        episodes = 0
        deaths = 0
        while world.now < ends:
            began = world.now
            if mode == "io":
                world.block(impaired, EPISODE_SECONDS)
            else:
                world.pause(impaired, EPISODE_SECONDS)
            world.run(EPISODE_SECONDS + EPISODE_GAP)
            episodes += len(impaired)
            deaths += sum(world.was_declared(name, began) for name in impaired)
        found = world.tally()
        found.sick_episodes = episodes
        found.sick_deaths = deaths
        found.counts += churn_counts
        yield f"N={nodes} joins and goodbyes, {len(impaired)} under {mode}", found


def _keep_churning(world: World, impaired: list[str], churn_counts: Counter[str]) -> None:
    """Every few seconds, add a new member or make a previously added member leave."""
    simulation = world.simulation
    guests = []
    names = iter(f"guest{number:04}" for number in range(10_000))

    def step() -> None:
        if guests and world.rng.random() < 0.5:
            name = guests.pop(0)
            # The member leaves gracefully, so declaring it failed is a false positive.
            simulation.leave(name)
            churn_counts["goodbyes"] += 1
        else:
            name = next(names)
            simulation.start(name, **world.changes)
            seeds = [other for other in world.names if other not in impaired]
            simulation.join(name, world.rng.choice(seeds))
            world.names.append(name)
            guests.append(name)
            churn_counts["joins"] += 1
        simulation.at(world.rng.expovariate(1 / CHURN_EVERY), step)

    simulation.at(world.rng.expovariate(1 / CHURN_EVERY), step)


def restarts(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Kill a process and soon restart it on the same port, whether or not that is detected."""
    for seconds in DOWN_SECONDS:
        world = World(profile, seed, nodes)
        simulation = world.simulation
        victim, seed_name = world.rng.sample(world.names, 2)
        began = world.now
        world.kill(victim)
        world.run(seconds)
        simulation.start(victim, **world.changes)
        simulation.join(victim, seed_name)
        back = world.now
        tally = Tally()
        done = simulation.run_until(simulation.agree, 60.0)
        tally.seconds["all see it again"] = [world.now - back if done else float("inf")]
        world.run(10.0)
        tally += world.tally()
        tally.sick_episodes = 1
        tally.sick_deaths = int(world.was_declared(victim, began))
        yield f"N={nodes} restarted after {seconds:g} s", tally
