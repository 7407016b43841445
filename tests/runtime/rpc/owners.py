"""Keys and handlers for calls to an owner."""

from trio_gossip import (
    Call,
)

TYPED = Call("typed", int, str)


def key_of(member, *ranking):
    """Return a key whose first owners are these."""
    for key in map(str, range(1000)):
        if tuple(owner.name for owner in member.owners(key, len(ranking))) == ranking:
            return key
    raise AssertionError(ranking)


def counter(member, name):
    return member.statistics().engine.counters.get(name, 0)
