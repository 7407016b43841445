"""The members that come after this one on a circle: it probes the next one, and gossips to all.

Picking members at random misses some. With 30 members that tell a message to eight random others
each, one message in a hundred does not reach everybody, though no packet is lost. When each member
tells it to the one after it on a circle on which all agree, nobody is left out: a member that lacks
it has a predecessor that knows it and will tell it.
"""

from __future__ import annotations

import heapq
import math
from typing import TYPE_CHECKING, Final

from trio_gossip.engine.membership._digest import mark_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.engine.membership._table import Entry, Membership

SUCCESSORS_MAX: Final = 32
"""Members after this one that are kept in mind: more than there are transmissions, since some may
have left or failed. Further transmissions begin with the first again. If all are suspect, the ring
asks nobody, and the scan goes on."""

REBUILD_SECONDS: Final = 0.001
"""Seconds for each member between two looks through the whole table while members come and go.
Until the next one a newcomer has to do with random gossip."""


class Successors:
    """The next members on the circle of all names, in the order of a hash of them.

    The hash mixes hosts and racks, whose members have names that are alike. Each member computes
    its own part of the circle from its own table. Where tables differ some are told twice and
    some by random gossip alone.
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
        """The next ``count`` members that are wanted, nearest first, of :data:`SUCCESSORS_MAX`."""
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
        """The names, looked for anew if members have come or gone."""
        table = self._table
        if table.version != self._version and now >= self._built_at + REBUILD_SECONDS * len(table):
            self._version = table.version
            self._built_at = now
            self._names = self._following()
        return self._names

    def _following(self) -> list[str]:
        """The names that follow this member's own, by one look at each row of the table."""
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
