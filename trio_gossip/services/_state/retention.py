"""Dropping tombstones as early as members before 0.7 do, for as long as one of them is active.

Otherwise the digests would never be equal, and the members would compare their records forever.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.codec._services import LONG_DELETIONS_CAPABILITY, supports
from trio_gossip.engine._service import MOMENT

if TYPE_CHECKING:
    from trio_gossip.engine._service import Host
    from trio_gossip.services._state.shared import SharedStore

CHECK_SECONDS: Final = 30.0
"""Seconds between two checks for members that forget deletions early. Such a member counts at the
second check, so that it first receives the deletions that it has missed.
"""


class Retention:
    """The periodic check that sets a replica's ``remembers_long``."""

    def __init__(self, host: Host, keys: SharedStore) -> None:
        self._host = host
        self._keys = keys
        self._due = -math.inf
        self._older: set[str] = set()
        """The members that forgot deletions early at the last check."""

    @property
    def deadline(self) -> float:
        """Return when the next check is due, or infinity while all versions keep the same."""
        is_needed = self._older or self._keys.has_extra_deletions
        return max(self._due, self._host.now) if is_needed else math.inf

    def handle_timeout(self) -> None:
        """Check the members, if that is due."""
        host = self._host
        if self.deadline > host.now + MOMENT:
            return
        older = {
            member.name
            for member in host.members()
            if not supports(member, LONG_DELETIONS_CAPABILITY)
        }
        # A member counts only at its second check; see ``CHECK_SECONDS``.
        self._keys.remembers_long = older.isdisjoint(self._older)
        self._older = older
        self._due = host.now + CHECK_SECONDS
