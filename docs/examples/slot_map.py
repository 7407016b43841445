"""Assign a fixed number of slots to members, as Redis Cluster does, without any negotiation."""

from __future__ import annotations

import sys
from collections import Counter
from contextlib import suppress
from zlib import crc32

import trio

from trio_gossip import Cluster, MemberState, open_member

SLOTS = 1024


def slot_of(key: str) -> int:
    """Return the slot of a key, which never changes."""
    return crc32(key.encode()) % SLOTS


class SlotMap:
    """The owner of each slot, according to this member's current member list.

    Args:
        cluster: This member.
        size: The intended number of members. The cluster must never have more.
    """

    def __init__(self, cluster: Cluster, size: int) -> None:
        self.cluster = cluster
        self.size = size

    def owner(self, slot: int) -> str:
        """Return the name of a slot's owner. When a member is lost, only its own slots move."""
        return self.cluster.owners(f"slot {slot}")[0].name

    def has_majority(self) -> bool:
        """Return whether over half of all members are alive, as on at most one side of a split."""
        alive = [each for each in self.cluster.members() if each.state is MemberState.ALIVE]
        return len(alive) * 2 > self.size and not self.cluster.is_isolated

    def serves(self, slot: int) -> bool:
        """Return whether this member may serve a slot. Check this before each response."""
        return self.has_majority() and self.owner(slot) == self.cluster.local.name


async def main(size: str, name: str, bind: str, *seeds: str) -> None:
    """Print how many slots each member has, whenever that changes."""
    async with open_member(name, bind, join=seeds) as cluster:
        slots = SlotMap(cluster, int(size))
        shown = ""
        with cluster.events() as events:
            while True:
                owned = Counter(map(slots.owner, range(SLOTS)))
                text = ", ".join(f"{owner}: {number}" for owner, number in sorted(owned.items()))
                text = text if slots.has_majority() else "no majority: serving no slots"
                if text != shown:
                    print(shown := text, flush=True)
                await anext(events)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        trio.run(main, *sys.argv[1:])
