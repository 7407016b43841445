"""The methods by which an encrypted stream lets a pump move several records at a time.

Each write to a socket wakes the peer, and each wake-up costs it a pass of its loop. So a long batch
should be one write, and a long frame one read. ``send_nowait`` cannot offer that: whatever it has
encrypted and not sent must go in one ``send_all``, under one deadline, however slow the link is.

The records of a read are not joined. With that copy, a read would need three buffers of a burst's
size at once. glibc gives so much free memory back to the system, and the next read would pay a page
fault for every 4 KiB of it.
"""

from __future__ import annotations

from typing import Final, Protocol, cast

BURST_BYTES: Final = 256 * 1024
"""Bytes of a batch that are written between two passes of trio's loop, if the stream takes them."""


class BurstStream(Protocol):
    """A stream that buffers in both directions."""

    @property
    def is_on_socket(self) -> bool:
        """Return whether it wraps a plain socket. The other methods are only for such a stream."""
        ...

    @property
    def unsent_bytes(self) -> int:
        """Return the number of bytes that a write without blocking has left in the stream."""
        ...

    def send_burst_nowait(self, data: bytes) -> bytes | None:
        """Do what :func:`trio_gossip.transport.send_nowait` does, for up to ``BURST_BYTES``."""
        ...

    async def send_unsent(self, max_bytes: int) -> None:
        """Send the first of the unsent bytes."""

    def receive_burst_nowait(self, max_bytes: int) -> list[bytes | memoryview] | None:
        """Do what :func:`trio_gossip.transport.receive_nowait` does, with one part a record."""
        ...

    def receive_buffered(self, max_bytes: int) -> bytes | memoryview:
        """Return data that an earlier read has left in the stream, which may be none."""
        ...


def as_burst_stream(stream: object) -> BurstStream | None:
    """Return a stream if it has these methods itself, and not through a stream that it wraps."""
    if not hasattr(type(stream), "send_burst_nowait"):
        return None
    bursts = cast("BurstStream", stream)
    return bursts if bursts.is_on_socket else None
