"""Whether an established member may end a neighbour's wait for DNS's cache.

Being established is not enough. A process that joins the waiting member through ``127.0.0.1`` is
established at once, and knows no more of the cluster than that member does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from trio_gossip.services._finding.peers import MemberTable

SEED_HOSTS_MAX: Final = 64
"""Maximum number of its seeds' hosts that a member remembers for neighbours that wait for DNS. The
oldest is dropped, and a neighbour with that seed then waits as if it were alone.
"""


class Vouching:
    """The seeds that a member was given. Only their hosts count, because DNS caches by name."""

    def __init__(self, table: MemberTable) -> None:
        self._table = table
        self._hosts: LRUDict[str, bool] = LRUDict()
        """The hosts in lower case, each with whether this member's start depended on it."""
        self._was_outranked = False
        """Whether an older member was active when a neighbour asked."""

    def record_seed(self, host: str, *, holds_start: bool) -> None:
        """Record a seed. ``holds_start`` says that a stale answer would delay readiness."""
        host = host.lower()
        has_held_start = self._hosts.get(host, False)  # a program may join the same seed again
        self._hosts.put(host, holds_start or has_held_start, SEED_HOSTS_MAX)

    def record_question(self) -> None:
        """Remember an older member. If a reload ends it, this one has still only joined it."""
        if not self._is_oldest():
            self._was_outranked = True

    def can_vouch(self, host: str) -> bool:
        """Return whether a wait for this name may end once this member is established."""
        host = host.lower()
        if self._hosts.get(host, False):
            return True  # its own start has the same wait
        if self._hosts and host not in self._hosts:
            return False
        # This member has no seeds, or got this one without waiting for it. That is so for the old
        # workers in a reload that adds the seed. But unless it was there first, it may only have
        # joined a member that waits.
        return self._is_oldest() and not self._was_outranked

    def _is_oldest(self) -> bool:
        own_life = self._table.local.life
        return all(own_life <= member.life for member in self._table.members())
