"""Gives each of a fixed number of slots to one member, as Redis Cluster does, without any talk."""

from __future__ import annotations

import sys
from collections import Counter
from zlib import crc32

import trio

from trio_gossip import Cluster, MemberState, open_member

SLOTS = 1024


def slot_of(key: str) -> int:
    """The slot in which a key lies, for ever."""
    return crc32(key.encode()) % SLOTS


class SlotMap:
    """The owner of each slot, as this member sees it now.

    Args:
        cluster: this member.
        size: how many members the cluster is meant to have. There must never be more.
    """

    def __init__(self, cluster: Cluster, size: int) -> None:
        self.cluster = cluster
        self.size = size

    def owner(self, slot: int) -> str:
        """The member to ask for a slot. When a member goes, only its slots get other owners."""
        return self.cluster.owners(f"slot {slot}")[0].name

    def has_majority(self) -> bool:
        """True while more than half of all members are here; only one side can say so."""
        alive = [each for each in self.cluster.members() if each.state is MemberState.ALIVE]
        return len(alive) * 2 > self.size and not self.cluster.is_isolated

    def serves(self, slot: int) -> bool:
        """True if this member may answer for a slot. Ask before each answer."""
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
                text = text if slots.has_majority() else "no majority: I serve nothing"
                if text != shown:
                    print(shown := text, flush=True)
                await anext(events)


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
