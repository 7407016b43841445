"""A home's memory of which members have recently offered a key, or wanted it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from collections.abc import Collection

HINTS_MAX: Final = 16_384
"""Maximum number of offers, and of wants, that a home remembers. Each takes about 400 bytes. Beyond
it the oldest is forgotten (``hint_dropped``), and a change may wait for its round.
"""


class HintTable:
    """Pairs of a key's digest and a member's name, which expire."""

    def __init__(self) -> None:
        self._added_at: LRUDict[tuple[bytes, str], float] = LRUDict()
        self._members: dict[bytes, dict[str, None]] = {}

    def __len__(self) -> int:
        return len(self._added_at)

    def members(self, key: bytes) -> Collection[str]:
        """Return the members that are paired with a key."""
        return self._members.get(key, ())

    def add(self, key: bytes, member: str, now: float) -> bool:
        """Add or renew a pair, and return whether another one had to make room."""
        self._members.setdefault(key, {})[member] = None
        evicted = self._added_at.put((key, member), now, HINTS_MAX)
        if evicted is None:
            return False
        (evicted_key, evicted_member), _ = evicted
        self._forget(evicted_key, evicted_member)
        return True

    def expire(self, before: float) -> None:
        """Forget the pairs that were last added before a time."""
        while self._added_at:
            oldest_added_at = next(iter(self._added_at.values()))
            if oldest_added_at >= before:
                break
            (key, member), _ = self._added_at.popitem(last=False)
            self._forget(key, member)

    def _forget(self, key: bytes, member: str) -> None:
        del self._members[key][member]
        if not self._members[key]:
            del self._members[key]
