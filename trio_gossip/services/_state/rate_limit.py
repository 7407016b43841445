"""How much work the questions of one peer may cause."""

from __future__ import annotations

from typing import Final

from trio_gossip._util.lru import LRUDict

WORK_BURST: Final = 4096.0
"""Units of work for one peer without a pause: enough for all that two scopes hold."""

WORK_RATE: Final = 256.0
"""Units of work for one peer each second after that."""

BYTES_PER_UNIT: Final = 4096
"""A question costs one unit, and one for each so many bytes of it, since they are read..."""

RECORDS_PER_UNIT: Final = 512
"""...and one for each so many records that are looked at to answer it: a peer that has everything
and asks again and again would otherwise cost most."""

PEERS_MAX: Final = 1024
"""Peers whose units of work are counted; the one not heard for longest is forgotten."""


class RateLimiter:
    """A bucket of work for each peer. A question may use more than is left, and then the next ones
    are refused until that is made up for.
    """

    def __init__(self) -> None:
        self._left: LRUDict[str, tuple[float, float]] = LRUDict()

    def __len__(self) -> int:
        return len(self._left)

    def admits(self, peer: str, now: float) -> bool:
        """True if a question of ``peer`` may be looked at; it costs one unit."""
        left = self._now(peer, now)
        if left < 1.0:
            return False
        self._left[peer] = (left - 1.0, now)
        return True

    def charge(self, peer: str, now: float, *, size: int = 0, records: int = 0) -> None:
        """A question of so many bytes came, or so many records were looked at for one."""
        cost = size / BYTES_PER_UNIT + records / RECORDS_PER_UNIT
        self._left.put(peer, (self._now(peer, now) - cost, now), PEERS_MAX)

    def _now(self, peer: str, now: float) -> float:
        left, before = self._left.get(peer, (WORK_BURST, now))
        return min(WORK_BURST, left + WORK_RATE * (now - before))
