"""The replay log of a publisher's recent messages, indexed by topic to avoid scans."""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple, TypeAlias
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

LogEntry: TypeAlias = tuple[int, bytes, int, bytes, int]
"""The stamp, topic, kind of record and body, and the stamp of the topic's previous entry.

Each message creates an entry, so it is a plain tuple, which is faster to build than a named one.
"""


class Excerpt(NamedTuple):
    """The newest entries of one topic.

    Attributes:
        entries: The entries, newest first.
        size: The bytes that they are charged.
        preceding: The stamp of the newest message that may precede them. If the reader wants
            messages from before this stamp, some are missing.
    """

    entries: list[LogEntry]
    size: int
    preceding: int


class MessageLog:
    """Log entries in stamp order. The entries of each topic form a linked list.

    Attributes:
        size: The number of bytes that count against :data:`LOG_BYTES_MAX`.
        appended: The number of such bytes that have ever been added.
    """

    def __init__(self) -> None:
        self.size = 0
        self.appended = 0
        self._stamps: deque[int] = deque()
        self._entries: dict[int, LogEntry] = {}
        self._newest: dict[bytes, int] = {}
        """The stamp of the newest entry of each topic in the log."""
        self._evicted: dict[int, int] = {}
        """For each hash bucket, the newest stamp of the topics that have left the log entirely."""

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
        """Return the stamp of the newest message that a topic may have had, even if evicted."""
        stamp = self._newest.get(topic)
        if stamp is None:
            return self._evicted.get(crc32(topic) % BUCKETS, NEVER)
        return stamp

    def evict(self, now: float) -> None:
        """Remove the entries that are too old or over the size limit."""
        stamps = self._stamps
        oldest = int(1e9 * (now - LOG_SECONDS))
        while stamps and (self.size > LOG_BYTES_MAX or stamps[0] < oldest):
            stamp, topic, _, body, _ = self._entries.pop(stamps.popleft())
            self.size -= len(topic) + len(body) + ENTRY_OVERHEAD
            if self._newest[topic] == stamp:
                # That was the topic's last entry. A late reader must still get a gap, and a bucket
                # remembers that without growing with the number of topics.
                del self._newest[topic]
                self._evicted[crc32(topic) % BUCKETS] = stamp

    def read(self, topic: bytes, after: int, budget: int) -> Excerpt:
        """Collect a topic's entries after a stamp, newest first, up to ``budget`` bytes."""
        found: list[LogEntry] = []
        stamp = self._newest_of(topic)
        size = 0
        while stamp > after:
            entry = self._entries.get(stamp)
            if entry is None:  # evicted
                break
            _, _, _, body, previous_stamp = entry
            cost = len(topic) + len(body) + ENTRY_OVERHEAD
            if size + cost > budget:
                break
            found.append(entry)
            size += cost
            stamp = previous_stamp
        return Excerpt(found, size, stamp)
