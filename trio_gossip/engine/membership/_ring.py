"""The local member's successors on a hash ring. It probes the first, and gossips to all of them.

Random gossip misses some members. If each of 30 members sends a message to eight random others, one
message in a hundred fails to reach everybody, even without packet loss. If each member also sends
it to its successor on a ring that all members agree on, nobody is left out: some member that lacks
the message has a predecessor that has it and will send it.
"""

from __future__ import annotations

import heapq
import math
from typing import TYPE_CHECKING, Final

from trio_gossip.engine.membership._digest import mark_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip.engine.membership._table import Entry, Membership

SUCCESSORS_MAX: Final = 32
"""Number of ring successors that are tracked. It exceeds the number of transmissions, because some
successors may have left or failed. Further transmissions wrap around to the first successor. If all
successors are suspect, no ring probe is sent, and the round-robin scan continues.
"""

REBUILD_SECONDS: Final = 0.001
"""Minimum seconds between rebuilds of the successor list, per member in the table, because a
rebuild scans the whole table. Until the next rebuild, a new member relies on random gossip.
"""


def ring_neighbours(me: str, peers: Iterable[str]) -> tuple[str, str]:
    """Return the predecessor and the successor of ``me`` on the ring that it forms with peers."""
    ring = sorted([me, *peers], key=lambda name: (mark_of(name), name))
    place = ring.index(me)
    return ring[place - 1], ring[(place + 1) % len(ring)]


class Successors:
    """The members that follow the local member on a ring, ordered by a hash of their names.

    Hashing spreads out the members of one host or rack, which tend to have similar names. Each
    member computes its part of the ring from its own table. While tables differ, some members get a
    message twice, and others get it only through random gossip.
    """

    __slots__ = ("_built_at", "_me", "_names", "_table", "_version")

    def __init__(self, table: Membership, me: str) -> None:
        self._table = table
        self._me = me
        self._names: list[str] = []
        self._version = -1
        self._built_at = -math.inf

    def __call__(
        self, now: float, wanted: Callable[[Entry], bool], count: int = SUCCESSORS_MAX
    ) -> list[Entry]:
        """Return up to ``count`` wanted members among the tracked successors, nearest first."""
        get = self._table.get
        found: list[Entry] = []
        for name in self._present(now):
            entry = get(name)
            if entry is not None and wanted(entry):
                found.append(entry)
                if len(found) == count:
                    break
        return found

    def _present(self, now: float) -> list[str]:
        """Return the successors' names, rebuilt if the table changed and a rebuild is due."""
        table = self._table
        if table.version != self._version and now >= self._built_at + REBUILD_SECONDS * len(table):
            self._version = table.version
            self._built_at = now
            self._names = self._following()
        return self._names

    def _following(self) -> list[str]:
        mine = (mark_of(self._me), self._me)
        after: list[tuple[int, str]] = []
        before: list[tuple[int, str]] = []
        for entry in self._table:
            name = entry.member.name
            place = (mark_of(name), name)
            if place > mine:
                after.append(place)
            elif place < mine:
                before.append(place)
        found = heapq.nsmallest(SUCCESSORS_MAX, after)
        found += heapq.nsmallest(SUCCESSORS_MAX - len(found), before)
        return [name for _, name in found]
