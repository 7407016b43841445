"""The copies on the peers' disks, which a confirmation needs if there is a quorum.

A peer proves a write as soon as it can read it. If most hosts crash just then, they return as a
majority that lacks the write. So once the peers have the writes, those on the listed hosts are
asked to sync their stores. Every later majority then includes a host that has the writes on disk.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import attrs

from trio_gossip.services._confirm.gaps import Gap, Reason

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from trio_gossip._model.members import Member


class Writes(NamedTuple):
    """This process's writes up to some moment.

    Attributes:
        state: The number of a write to the state.
        mark: The number of a mark of the expiring keys.
    """

    state: int = 0
    mark: int = 0

    def covers(self, other: Writes) -> bool:
        """Return whether these writes include the others."""
        return self.state >= other.state and self.mark >= other.mark


@attrs.define(eq=False)
class Copy:
    """What one process of a peer has on its disk.

    Attributes:
        wanted: Writes that the peer is known to have, so that its next sync covers them.
        saved: The writes that it had before a sync which has succeeded.
        failure: Why the latest request has failed, or an empty string.
    """

    member: Member
    wanted: Writes = Writes()
    saved: Writes = Writes()
    failure: str = ""

    @property
    def is_due(self) -> bool:
        """Return whether the peer should be asked to sync."""
        return not self.saved.covers(self.wanted)

    def want(self, needed: Writes, held: Writes) -> None:
        """Make a sync due if that would save the ``needed`` writes. It covers all ``held`` ones."""
        if held.covers(needed) and not self.saved.covers(needed):
            self.wanted = held


def copy_gaps(
    needed: Writes, hosts: Iterable[Sequence[Member]], majority: int, copies: Mapping[str, Copy]
) -> list[Gap]:
    """Return the gaps of the peers that have not saved some writes, unless most hosts have.

    All members of a host count, because each may have its own store, and any may restart alone.

    Args:
        needed: The writes.
        hosts: The peers on each listed host that has an active member.
        majority: The number of hosts that make a quorum.
        copies: The copy of each peer that can be asked to sync. Nothing is expected of the others.
    """
    gaps: list[Gap] = []
    saved_hosts = 0
    for peers in hosts:
        asked = (copies[peer.name] for peer in peers if peer.name in copies)
        unsaved = [copy for copy in asked if not copy.saved.covers(needed)]
        gaps += (Gap(copy.member.name, Reason.UNSYNCED, copy.failure) for copy in unsaved)
        if not unsaved:
            saved_hosts += 1
    return [] if saved_hosts >= majority else gaps
