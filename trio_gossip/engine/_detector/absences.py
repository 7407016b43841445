"""Recent absences: the members whose verdicts may come from the far side of a partition.

The workers of a host that is cut off confirm each other's suspicions, so none of them feels
isolated. When the network heals, they still gossip that everybody else has failed. But this side
has missed them for just as long, and so can tell whose verdicts to doubt.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from trio_gossip._model.members import MemberState
from trio_gossip._util.lru import LRUDict
from trio_gossip.engine._claims.revival import AWAY_SECONDS, BACK_MAX

if TYPE_CHECKING:
    from trio_gossip.engine._claims.hosts import HostIndex
    from trio_gossip.engine._claims.revival import RevivalCheck
    from trio_gossip.engine._context import Context


class RecentAbsences:
    """The record of which members are out of reach, or were until recently."""

    def __init__(self, context: Context, revival: RevivalCheck, hosts: HostIndex) -> None:
        self._context = context
        self._revival = revival
        self._hosts = hosts
        self._suspected_until: LRUDict[str, float] = LRUDict()

    def on_suspicion_ended(self, name: str) -> None:
        """Remember a suspect, which may have reached verdicts before anybody declared it failed."""
        self._suspected_until.put(name, self._context.now, BACK_MAX)

    def is_doubtful(self, accuser: str, accused: str) -> bool:
        """Return whether an accuser was away, or another worker of its host was.

        A host is cut off as a whole, but a short outage can end before each worker was probed.
        """
        neighbours = self._remote_neighbours(accuser) - {accused}
        return self._was_away(accuser) or any(map(self._was_away, neighbours))

    def _remote_neighbours(self, name: str) -> set[str]:
        """Return the members of a member's host. None count if this member shares that host."""
        context = self._context
        entry = context.table.get(name)
        if entry is None:
            return set()
        host = entry.member.address.host
        if host == context.me.member.address.host:  # no partition can come between them
            return set()
        return set(self._hosts.names_on(host))

    def _was_away(self, name: str) -> bool:
        """Return whether a member is suspect or failed, or was in the last ``AWAY_SECONDS``."""
        context = self._context
        entry = context.table.get(name)
        known = context.table.tombstone(name, now=context.now) if entry is None else entry.member
        if known is not None and known.state in (MemberState.SUSPECT, MemberState.FAILED):
            return True
        since_suspicion = context.now - self._suspected_until.get(name, -math.inf)
        return since_suspicion < AWAY_SECONDS or self._revival.has_just_returned(name)
