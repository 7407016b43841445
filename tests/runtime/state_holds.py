"""Filling a member's state, and watching what keeps it unready."""

from tests.drivers import driver_of
from trio_gossip._runtime.readiness import Hold


def counter(member, name):
    return member.statistics().engine.counters.get(name, 0)


def watch_holds(member):
    """Return a list that gets an entry whenever the member starts to wait for the state."""
    readiness, holds = driver_of(member).features.readiness, []
    readiness.listeners.append(lambda: Hold.STATE in readiness and holds.append(readiness.cause))
    return holds


def fill(member, count, size=900):
    for number in range(count):
        member.shared.set(f"{member.local.name}/{number}", bytes(size))
