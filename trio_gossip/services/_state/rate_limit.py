"""Per-peer rate limiting of state requests, with a token bucket that counts units of work."""

from __future__ import annotations

from typing import Final, NamedTuple

from trio_gossip._util.lru import LRUDict

WORK_BURST: Final = 4096.0
"""Units of work that one peer may cause in a burst, which is enough to transfer two full scopes."""

WORK_RATE: Final = 256.0
"""Units of work per second that one peer may cause after its burst is used up."""

BYTES_PER_UNIT: Final = 4096
"""Request bytes that cost one unit of work to parse, in addition to one unit for each request."""

RECORDS_PER_UNIT: Final = 512
"""Scanned records that cost one unit of work. Without this charge, an up-to-date peer that keeps
repeating its request would cause the most work.
"""

PEERS_MAX: Final = 1024
"""Maximum number of peers whose state requests are rate limited individually. The least recently
seen peer is evicted.
"""


class _Bucket(NamedTuple):
    """The units that a peer had left at an engine time. They are negative after an overdraft."""

    units: float
    counted_at: float


class RateLimiter:
    """A token bucket of work units for each peer.

    A request may overdraw the bucket. Later requests are then refused until the bucket has
    refilled.
    """

    def __init__(self) -> None:
        self._buckets: LRUDict[str, _Bucket] = LRUDict()

    def try_admit(self, peer: str, now: float) -> bool:
        """Charge ``peer`` one unit for a request, or return False if it has none left."""
        units = self._units_left(peer, now)
        if units < 1.0:
            return False
        self._buckets[peer] = _Bucket(units - 1.0, now)
        return True

    def charge(self, peer: str, now: float, *, size: int = 0, records: int = 0) -> None:
        """Charge ``peer`` for ``size`` request bytes and for scanning ``records`` records."""
        cost = size / BYTES_PER_UNIT + records / RECORDS_PER_UNIT
        self._buckets.put(peer, _Bucket(self._units_left(peer, now) - cost, now), PEERS_MAX)

    def refund(self, peer: str, now: float, *, size: int) -> None:
        """Take back the charge for one request of ``size`` bytes."""
        self.charge(peer, now, size=-size - BYTES_PER_UNIT)

    def _units_left(self, peer: str, now: float) -> float:
        bucket = self._buckets.get(peer)
        if bucket is None:
            return WORK_BURST
        return min(WORK_BURST, bucket.units + WORK_RATE * (now - bucket.counted_at))
