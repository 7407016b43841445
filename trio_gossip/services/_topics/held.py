"""The messages of one publisher that wait for the replay of newly subscribed topics.

A publisher learns of a subscription late, and then replays what it has published since. To keep its
order across topics, the subscriber holds the other topics' messages until that replay has arrived.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import itemgetter
from typing import Final, TypeAlias

REORDER_BYTES_MAX: Final = 4 * 1024 * 1024
"""Maximum bytes of one publisher's messages that wait for the replay of a new topic. Beyond it they
are delivered (``topic_overtook``), ahead of that topic's earlier messages.
"""

_RECORD_BYTES: Final = 128
"""Bytes charged for each held record in addition to its body."""

HeldRecord: TypeAlias = tuple[int, int, list[bytes] | None, int]
"""A stamp, a topic number, the payloads or None for a gap, and the bytes charged.

Each replayed message creates a record, so it is a plain tuple, which is faster to build than a
named one.
"""

_stamp: Final = itemgetter(0)


class Held:
    """Records that have arrived, but may have to follow others that have not.

    Attributes:
        size: The bytes that count against the limit. It is 0 only if nothing is held.
    """

    def __init__(self) -> None:
        self.size = 0
        self._records: list[HeldRecord] = []

    def add(self, stamp: int, number: int, payloads: list[bytes] | None, size: int) -> None:
        """Hold a record whose body has this size."""
        self._records.append((stamp, number, payloads, size + _RECORD_BYTES))
        self.size += size + _RECORD_BYTES

    def take(self, until: float) -> list[HeldRecord]:
        """Remove and return the records up to a stamp, in the order of their publication."""
        self._records.sort(key=_stamp)
        end = bisect_right(self._records, until, key=_stamp)
        taken = self._records[:end]
        self._records = self._records[end:]
        self.size -= sum(charged for _, _, _, charged in taken)
        return taken
