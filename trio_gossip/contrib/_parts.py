"""Splitting and joining of messages that are too large for a topic.

A part starts with a byte that starts neither MessagePack nor UTF-8, which tells it from a whole
message.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from collections.abc import Iterator

    from trio_gossip.contrib._losses import Losses

WHOLE_BYTES_MAX: Final = 1024 * 1024
"""Maximum size in bytes of a message that an adapter publishes whole. A larger one is split."""

JOINING_BYTES_MAX: Final = 256 * 1024 * 1024
"""Maximum number of bytes of all split messages that an adapter has partly received. Beyond it, the
oldest is dropped (``incomplete``).
"""

_MARKER: Final = 0xC1
_HEADER: Final = Struct(">BQII")
"""The marker, the sender's number for the message, the part's index and the number of parts."""


def split(payload: bytes, number: int) -> Iterator[bytes]:
    """Yield the parts of a message."""
    size = WHOLE_BYTES_MAX - _HEADER.size
    starts = range(0, len(payload), size)
    for index, start in enumerate(starts):
        yield _HEADER.pack(_MARKER, number, index, len(starts)) + payload[start : start + size]


@attrs.define
class _Partial:
    """The first parts of a message, with their headers, and its sender's number for it."""

    number: int
    parts: list[bytes] = attrs.Factory(list[bytes])


class Joiner:
    """The messages whose first parts have arrived, at most one of each sender."""

    def __init__(self, losses: Losses) -> None:
        self._losses = losses
        self._partial: dict[str, _Partial] = {}
        self._size = 0

    def add(self, sender: str, payload: bytes) -> bytes | None:
        """Return a whole message, or None if the payload is a part that does not complete one.

        A message is skipped if it began before the subscription, or if a gap has interrupted it.
        """
        if len(payload) < _HEADER.size or payload[0] != _MARKER:  # it was not split
            return payload
        _, number, index, count = _HEADER.unpack_from(payload)
        if index == 0:
            self.forget(sender)
            self._partial[sender] = _Partial(number)
        partial = self._partial.get(sender)
        if partial is None:  # its first part was missed
            return None
        if number != partial.number or index != len(partial.parts):  # a part in between was missed
            self.forget(sender)
            return None
        partial.parts.append(payload)
        self._size += len(payload)
        if index + 1 >= count:
            self.forget(sender)
            return b"".join(memoryview(part)[_HEADER.size :] for part in partial.parts)
        while self._size > JOINING_BYTES_MAX:
            oldest = next(iter(self._partial))
            self.forget(oldest)
            self._losses.record("incomplete", "dropped a large message from %r", oldest)
        return None

    def forget(self, sender: str) -> None:
        """Drop the parts that a sender's current message has so far."""
        if (partial := self._partial.pop(sender, None)) is not None:
            self._size -= sum(map(len, partial.parts))
