"""Relaying of broadcasts on memberlist's protocol, where only the payload identifies a message."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._util.checksum import blake2b
from trio_gossip._util.lru import LRUDict
from trio_gossip.codec.messages import Broadcast

if TYPE_CHECKING:
    from trio_gossip.engine._context import Context

SEEN_MAX: Final = 32_768
"""Maximum number of payload digests that are remembered on memberlist's protocol. While the cache
is full, new payloads are delivered but not relayed, because forgetting a payload that still
circulates would make it echo.
"""

SEEN_SECONDS: Final = 60.0
"""Seconds after the last copy of a payload until the same bytes count as a new broadcast."""

BACKLOG_MAX: Final = 64
"""Number of queued broadcasts above which no payload digest expires. Other members probably have a
backlog too, so their copies can arrive later than ``SEEN_SECONDS``.
"""


class BroadcastRelay:
    """A relay that gossips each new payload once, with the usual queue and retransmit limit.

    A Go program sends a broadcast only a few times and relies on every receiver to repeat it. A
    member that does not repeat the broadcast wastes one of those few copies.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._seen: LRUDict[bytes, float] = LRUDict()
        """The time of the last copy of each payload, by digest, oldest first."""

    def sent(self, payload: bytes) -> None:
        """Record a broadcast of our own, which replaces a relayed copy that is still queued."""
        digest = _digest(payload)
        self._forget_old()
        self._remember(digest)
        self._context.queue.user.discard(("relay", digest))

    def received(self, payload: bytes) -> None:
        """Queue a payload from the current packet for gossip, if it is new."""
        context = self._context
        source = context.sender_name()
        # The payload may come from another cluster that still knows this address.
        if source is None:
            context.counters.increment("relay_of_stranger")
            return
        data = context.codec.encode(Broadcast("", 0, 0, payload))
        if not context.outbox.fits(data):
            context.counters.increment("message_too_large")
            return
        digest = _digest(payload)
        self._forget_old()
        is_known = digest in self._seen
        if not self._remember(digest):
            context.counters.increment("relay_full")
        elif is_known:
            context.counters.increment("relay_repeated")
        elif context.table.active > 2:  # Otherwise the sender is the only other member.
            context.counters.increment("relay_queued")
            context.queue.user.put(("relay", digest), data, source=source)
            context.wake_gossip()

    def _remember(self, digest: bytes) -> bool:
        """Record the time of a copy. Return False if there is no room for it."""
        if digest not in self._seen and len(self._seen) >= SEEN_MAX:
            return False
        self._seen.put(digest, self._context.now, SEEN_MAX)
        return True

    def _forget_old(self) -> None:
        if len(self._context.queue.user) > BACKLOG_MAX:
            return
        cutoff = self._context.now - SEEN_SECONDS
        while self._seen and next(iter(self._seen.values())) <= cutoff:
            self._seen.popitem(last=False)


def _digest(payload: bytes) -> bytes:
    return blake2b(payload, digest_size=12).digest()
