"""A member that forges suspicions, with invented confirmations and maximum evidence and age."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import attrs

from detection.simulated.tally import Tally
from detection.simulated.world import World
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Suspect

EVERY_SECONDS = 0.5
HEALTHY_SECONDS = 120.0
PAUSE_SECONDS = 8.0
OLD_MILLISECONDS = 600_000
"""Maximum age that a well-formed suspicion can have."""

REFUSED = 2
"""Number of the evidence class that leaves the least time to refute."""


def liar(profile: str, seed: int, nodes: int) -> Iterator[tuple[str, Tally]]:
    """Keep sending all members forged suspicions of a healthy, a paused and a vanished member."""
    world = World(profile, seed, nodes)
    _accuse(world, None)
    world.run(HEALTHY_SECONDS)
    yield f"N={nodes} a liar accuses the living, {HEALTHY_SECONDS:g} s", world.tally()

    world = World(profile, seed, nodes)
    victim = world.names[1]
    began = world.now
    _accuse(world, victim)
    world.pause([victim], PAUSE_SECONDS)
    world.run(2 * PAUSE_SECONDS)
    found = world.tally()
    found.sick_episodes = 1
    found.sick_deaths = int(world.was_declared(victim, began))
    yield f"N={nodes} a liar accuses one paused for {PAUSE_SECONDS:g} s", found

    world = World(profile, seed, nodes)
    victim = world.names[1]
    _accuse(world, victim)
    world.remove_host(victim)
    deaths = Tally()
    world.watch_deaths([victim], deaths)
    deaths += world.tally()
    yield f"N={nodes} a liar accuses a host that is gone", deaths


def _accuse(world: World, victim: str | None) -> None:
    """Start sending forged suspicions of ``victim``, or of random members if it is None."""
    codec = NativeCodec()
    simulation = world.simulation
    first = world.names[0]
    source = simulation.processes[first].address

    def step() -> None:
        for name in world.names[1:]:
            subject = victim or world.rng.choice(world.names[1:])
            process = simulation.processes[name]
            member = process.engine.member(subject)
            if member is None or subject == name:
                continue
            others = [other for other in world.names if other not in (first, name, subject)]
            claim = _claim(member.incarnation, subject, first, world.rng.sample(others, 3))
            simulation.inject(name, codec.pack([codec.encode(claim)]), source)
        simulation.at(EVERY_SECONDS, step)

    simulation.at(0.0, step)


def _claim(incarnation: int, subject: str, accuser: str, others: list[str]) -> Suspect:
    known = {field.name for field in attrs.fields(Suspect)}
    more: dict[str, Any] = {}
    if "evidence" in known:
        more["evidence"] = REFUSED
        more["age"] = OLD_MILLISECONDS
        more["others"] = tuple((other, REFUSED) for other in others)
    return Suspect(incarnation, subject, accuser, **more)
