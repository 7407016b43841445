"""One TLS packet connection: its send queue, length-prefixed framing, and read and write loops."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

import attrs
import trio

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip_transports._tls.packets.inbox import PacketInbox
    from trio_gossip_transports._tls.stream import TLSStream

QUEUE_PACKETS_MAX: Final = 256
"""Maximum number of packets queued for one peer. Beyond this, the oldest is dropped: newer state
supersedes older state, and the oldest request is the first to time out.
"""

QUEUE_BYTES_MAX: Final = 256 * 1024
"""Maximum number of bytes queued for one peer. Beyond this, the oldest packets are dropped."""

WRITE_BYTES: Final = 16 * 1024
"""Approximate number of bytes dequeued per write. Dequeued packets are safe from queue overflow."""

WRITE_SECONDS: Final = 5.0
"""Write timeout, after which the connection is closed. Its packets would be stale by then."""

READ_BYTES: Final = 16 * 1024
"""Maximum number of bytes per read from a connection."""

FRAME_BYTES_MAX: Final = 65_535
"""Maximum packet size on a connection, set by the two-byte length prefix. A longer packet raises
:exc:`ValueError`.
"""

_LENGTH_BYTES: Final = 2


def frame(data: bytes) -> bytes:
    """Prefix a packet with its length, as two big-endian bytes."""
    return len(data).to_bytes(_LENGTH_BYTES, "big") + data


class FrameReader:
    """An incremental frame parser. It buffers less than one frame, and all input is valid."""

    __slots__ = ("_buffer",)

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed_untrusted(self, data: bytes) -> list[bytes]:
        """Process more bytes, and return the packets that they complete."""
        buffer = self._buffer
        buffer += data
        packets: list[bytes] = []
        start = 0
        while len(buffer) - start >= _LENGTH_BYTES:
            begin = start + _LENGTH_BYTES
            end = begin + int.from_bytes(buffer[start:begin], "big")
            if end > len(buffer):
                break
            packets.append(bytes(buffer[begin:end]))
            start = end
        del buffer[:start]
        return packets


class StalledError(Exception):
    """A write timeout: the peer has not accepted a write within :data:`WRITE_SECONDS`."""


@attrs.define(eq=False)
class PacketLink:
    """A pooled connection, or the backoff state of a connection that failed.

    Attributes:
        address: The address on which the peer listens.
        wanted: The name required when dialling. None for any name, and for accepted links.
        is_accepted: Whether the peer opened the connection.
        used: The time on trio's clock at which a packet was last queued or received.
        names: The names in the peer's certificate, once the link is open. Empty if names are not
            checked.
        opened: The time at which the link became ready for sending, or None if it is not open.
        backoff_until: The earliest time for the next dial, or None while a task runs this link.
        failures: The number of consecutive failed dials.
        scope: The cancel scope of this link's task.
    """

    address: Address
    wanted: str | None
    is_accepted: bool
    used: float
    names: tuple[str, ...] = ()
    opened: float | None = None
    backoff_until: float | None = None
    failures: int = 0
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    _queue: deque[bytes] = attrs.field(factory=deque[bytes])
    _bytes: int = 0
    _first: bytes = b""
    _has_work: trio.Event = attrs.field(factory=trio.Event)
    _is_retired: bool = False

    def serves(self, name: str | None) -> bool:
        """Return whether this link may carry packets for the member called ``name``."""
        if self._is_retired:
            return False
        if self.opened is None:
            return not self.is_accepted and self.wanted == name
        return name is None or not self.names or name in self.names

    def put(self, data: bytes) -> int:
        """Queue a packet, and return the number of older packets dropped to make space."""
        self._queue.append(data)
        self._bytes += len(data)
        dropped = 0
        while len(self._queue) > QUEUE_PACKETS_MAX or self._bytes > QUEUE_BYTES_MAX:
            self._bytes -= len(self._queue.popleft())
            dropped += 1
        self._has_work.set()
        return dropped

    def clear(self) -> int:
        """Drop all queued packets, and return their number."""
        dropped = len(self._queue)
        self._queue.clear()
        self._bytes = 0
        return dropped

    def start(self) -> None:
        """End any backoff, and create the cancel scope for a new task."""
        self.scope = trio.CancelScope()
        self.backoff_until = None

    def back_off(self, until: float) -> None:
        """Mark the link as closed, and prevent dialling before ``until``."""
        self.opened = None
        self.backoff_until = until
        self._is_retired = False

    def retire(self) -> None:
        """Stop accepting new packets, and close the link once its queue is flushed."""
        self._is_retired = True
        self._has_work.set()

    def put_first(self, data: bytes) -> None:
        """Queue already framed ``data`` ahead of all packets."""
        self._first = data
        self._has_work.set()

    def _pop_batch(self) -> bytes:
        pieces = [self._first]
        self._first = b""
        size = 0
        while self._queue and size < WRITE_BYTES:
            data = self._queue.popleft()
            self._bytes -= len(data)
            pieces.append(frame(data))
            size += len(data)
        return b"".join(pieces)

    async def write(self, stream: TLSStream, *, idle: float, lifetime: float) -> None:
        """Send queued packets until the link is idle, too old or retired.

        Args:
            stream: The open connection.
            idle: Seconds without a packet in either direction after which to return.
            lifetime: Seconds after which to retire the link regardless, so that the peer has to
                present its certificate again.

        Raises:
            StalledError: The peer has stopped reading.
            trio.BrokenResourceError: The connection is broken.
        """
        old = trio.current_time() + lifetime
        while True:
            while not (self._queue or self._first):
                until = min(self.used + idle, old)
                if self._is_retired or trio.current_time() >= until:
                    self._is_retired = True
                    return
                self._has_work = trio.Event()
                with trio.move_on_at(until):
                    await self._has_work.wait()
            if trio.current_time() >= old:
                self._is_retired = True
            data = self._pop_batch()
            with trio.move_on_after(WRITE_SECONDS) as scope:
                await stream.send_all(data)
            if scope.cancelled_caught:
                raise StalledError

    async def read_first(self, stream: TLSStream, frames: FrameReader) -> list[bytes]:
        """Return the first packets on a connection, or an empty list if it ends before any."""
        packets: list[bytes] = []
        try:
            while not packets and (data := await stream.receive_some(READ_BYTES)):
                packets = frames.feed_untrusted(data)
        except trio.BrokenResourceError:
            return []
        return packets

    async def read(
        self, stream: TLSStream, frames: FrameReader, early: list[bytes], inbox: PacketInbox
    ) -> None:
        """Put each incoming packet in ``inbox`` until the peer closes the connection.

        Args:
            stream: The open connection.
            frames: The frame parser, which may already hold part of a packet.
            early: Packets that have already been read.
            inbox: The destination for the packets.

        Raises:
            trio.BrokenResourceError: The connection is broken.
        """
        packets = early
        while True:
            for packet in packets:
                self.used = trio.current_time()
                await inbox.put(packet, self.address)
            data = await stream.receive_some(READ_BYTES)
            if not data:
                return
            packets = frames.feed_untrusted(data)
