"""The replay log of a publisher's recent messages, indexed by topic to avoid scans."""

from __future__ import annotations

from collections import deque
from typing import Final, TypeAlias
from zlib import crc32

from trio_gossip.services._topics.wire import NEVER

LOG_BYTES_MAX: Final = 12 * 1024 * 1024
"""Maximum number of bytes of its own messages that a member keeps for subscribers that connect late
or reconnect. The oldest messages are evicted, and a subscriber that needs them gets a gap.
"""

LOG_SECONDS: Final = 60.0
"""Maximum age in seconds of a message in the log."""

ENTRY_OVERHEAD: Final = 256
"""Number of bytes charged for each log entry in addition to its topic and body."""

BUCKETS: Final = 4096
"""Number of hash buckets that remember the newest stamp of topics that were evicted from the log.
Topics that share a bucket may get each other's gaps.
"""

Entry: TypeAlias = tuple[int, bytes, int, bytes, int]
"""Stamp, topic, kind of record, body, and the stamp of the topic's previous entry."""


class Log:
    """Log entries in stamp order. The entries of each topic form a linked list.

    Attributes:
        size: The number of bytes that count against :data:`LOG_BYTES_MAX`.
        appended: The number of such bytes that have ever been added.
    """

    def __init__(self) -> None:
        self.size = 0
        self.appended = 0
        self._stamps: deque[int] = deque()
        self._entries: dict[int, Entry] = {}
        self._newest: dict[bytes, int] = {}
        self._evicted: dict[int, int] = {}

    def __contains__(self, stamp: int) -> bool:
        return stamp in self._entries

    def append(self, stamp: int, topic: bytes, kind: int, body: bytes) -> None:
        """Add an entry that is newer than all others."""
        self._entries[stamp] = stamp, topic, kind, body, self._newest_of(topic)
        self._newest[topic] = stamp
        self._stamps.append(stamp)
        size = len(topic) + len(body) + ENTRY_OVERHEAD
        self.size += size
        self.appended += size

    def _newest_of(self, topic: bytes) -> int:
        stamp = self._newest.get(topic)
        return self._evicted.get(crc32(topic) % BUCKETS, NEVER) if stamp is None else stamp

    def evict(self, now: float) -> None:
        """Remove the entries that are too old or over the size limit."""
        stamps = self._stamps
        oldest = int(1e9 * (now - LOG_SECONDS))
        while stamps and (self.size > LOG_BYTES_MAX or stamps[0] < oldest):
            stamp, topic, _, body, _ = self._entries.pop(stamps.popleft())
            self.size -= len(topic) + len(body) + ENTRY_OVERHEAD
            if self._newest[topic] == stamp:
                del self._newest[topic]
                self._evicted[crc32(topic) % BUCKETS] = stamp

    def read(self, topic: bytes, after: int, budget: int) -> tuple[list[Entry], int, int]:
        """Collect a topic's entries after a stamp, newest first, up to ``budget`` bytes.

        Returns:
            The entries, their size, and the stamp of the newest message that may precede them. If
            that stamp is greater than ``after``, messages are missing.
        """
        found: list[Entry] = []
        stamp = self._newest_of(topic)
        size = 0
        while stamp > after and (entry := self._entries.get(stamp)) is not None:
            cost = len(topic) + len(entry[3]) + ENTRY_OVERHEAD
            if size + cost > budget:
                break
            found.append(entry)
            stamp, size = entry[4], size + cost
        return found, size, stamp
