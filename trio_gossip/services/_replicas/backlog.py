"""What a replica on memberlist's wire has yet to merge or send, and what it need not merge."""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from trio_gossip._util.lru import LRUDict
from trio_gossip.services._replicas.wire import digest_of

BACKLOG_ITEMS_MAX: Final = 4096
"""Maximum number of payloads in a queue of a replica on memberlist's wire. A further delta is
dropped (``replica_backlog_full``) and repaired by a push/pull, and a further state is refused.
"""

BACKLOG_BYTES_MAX: Final = 16 * 1024 * 1024
"""Bytes from which such a queue is full too, and drops or refuses likewise. The payload that fills
it may have any size.
"""

MERGED_MAX: Final = 256
"""Maximum number of peers' states that a replica remembers having merged. The oldest is forgotten,
and merged again if it arrives again.
"""


class Backlog:
    """A bounded queue of deltas or states. A payload that is still queued is not added again."""

    def __init__(self) -> None:
        self._queued: OrderedDict[bytes, None] = OrderedDict()
        self._size = 0

    def __len__(self) -> int:
        return len(self._queued)

    @property
    def is_full(self) -> bool:
        return len(self._queued) >= BACKLOG_ITEMS_MAX or self._size >= BACKLOG_BYTES_MAX

    def add(self, payload: bytes) -> bool:
        """Queue a payload, or return False if there is no room for it."""
        if payload in self._queued:
            return True
        if self.is_full:
            return False
        self._queued[payload] = None
        self._size += len(payload)
        return True

    def pop(self) -> bytes:
        payload, _ = self._queued.popitem(last=False)
        self._size -= len(payload)
        return payload


class Merged:
    """The states of peers that would add nothing to this member's latest snapshot.

    A push/pull carries the whole state even if nothing has changed, and Go programs seldom encode
    equal states as equal bytes. So a state is skipped if it has been merged, and this member's own
    has stayed the same since. A program that has dropped some of its state thus gets it back.
    """

    def __init__(self) -> None:
        self._ours = b""
        self._theirs: LRUDict[bytes, None] = LRUDict()

    def on_snapshot(self, snapshot: bytes) -> None:
        digest = digest_of(snapshot)
        if digest != self._ours:
            self._ours = digest
            self._theirs.clear()

    def add(self, digest: bytes) -> None:
        """Record that the state with this digest was merged before the latest snapshot."""
        self._theirs.put(digest, None, MERGED_MAX)

    def __contains__(self, digest: bytes) -> bool:
        return digest == self._ours or digest in self._theirs
