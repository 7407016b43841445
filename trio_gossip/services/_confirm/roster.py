"""The roster: a hash of the processes that a member lists as live.

A peer sends it with each confirmation. If it differs from the writer's own, a member that the
writer has not heard of may be serving without the write.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from zlib import crc32

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.members import Member

ROSTER_BYTES: Final = 4


class Roster:
    """The local roster, which is hashed again only when a member has changed.

    ``members`` must include the local member, or the rosters of two peers would never be equal.
    """

    def __init__(self, members: Callable[[], tuple[Member, ...]]) -> None:
        self._members = members
        self._hashed: tuple[Member, ...] = ()
        self._value = 0

    def read(self) -> int:
        # The table's version would not do here: a member's life can arrive late, without an event.
        members = self._members()
        if members != self._hashed:
            hashes = (crc32(f"{member.name}\0{member.life}".encode()) for member in members)
            self._value = sum(hashes) % (1 << 8 * ROSTER_BYTES)
            self._hashed = members
        return self._value
