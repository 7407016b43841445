"""A priority queue for received packets, which serves pings and acks before gossip."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

INBOX_PACKETS_MAX: Final = 2048
"""Maximum number of packets that have been read but not handled. Further packets stay with the
transport, which drops what it cannot buffer.
"""

INBOX_BYTES_MAX: Final = 4 * 1024 * 1024
"""Maximum total size of the packets that have been read but not handled."""

URGENT_IN_TURN: Final = 32
"""Maximum number of urgent packets that are served in a row, so that a ping flood cannot starve
gossip.
"""

T = TypeVar("T")


class Inbox(Generic[T]):
    """A queue that serves packets starting with a ping or an ack before other packets.

    Handling a gossip packet takes up to half a millisecond, and a storm brings thousands at once.
    If a ping had to wait for all of them, gossip would cause false suspicions. Each class of
    packets stays in arrival order. The protocol cannot depend on more, because datagrams may be
    reordered anyway.

    The items are opaque: they are packets, or any objects that represent packets.
    """

    __slots__ = ("_is_urgent", "_others", "_row", "_urgent", "bytes")

    def __init__(self, is_urgent: Callable[[bytes], bool]) -> None:
        self._is_urgent = is_urgent
        self._urgent: deque[tuple[int, T]] = deque()
        self._others: deque[tuple[int, T]] = deque()
        self._row = 0
        self.bytes = 0
        """Total size of the queued packets."""

    def __len__(self) -> int:
        return len(self._urgent) + len(self._others)

    @property
    def is_full(self) -> bool:
        """Return whether the caller should stop reading packets for now."""
        return len(self) >= INBOX_PACKETS_MAX or self.bytes >= INBOX_BYTES_MAX

    def put(self, data: bytes, item: T) -> None:
        """Queue ``item``, which represents a packet with the bytes ``data``."""
        queue = self._urgent if self._is_urgent(data) else self._others
        queue.append((len(data), item))
        self.bytes += len(data)

    def pop(self) -> T:
        """Remove and return the next item.

        Raises:
            IndexError: The queue is empty.
        """
        if self._urgent and (self._row < URGENT_IN_TURN or not self._others):
            self._row += 1
            size, item = self._urgent.popleft()
        else:
            self._row = 0
            size, item = self._others.popleft()
        self.bytes -= size
        return item
