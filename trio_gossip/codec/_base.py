"""The interface between the engine and a wire format.

The engine works with message objects and opaque encoded bytes. Serialisation, packet layout and
stream framing all belong to the codec.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from trio_gossip._util.exports import exported_from

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip.codec.messages import Frame, Message


@exported_from("trio_gossip.codec")
class DecodeError(ValueError):
    """Malformed data was received from the network. This is the peer's fault, not the caller's.

    Nothing from the malformed data is retained.

    Attributes:
        reason: A short, fixed identifier. The engine uses it in the name of a counter.
    """

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


@exported_from("trio_gossip.codec")
class Room(Protocol):
    """The space remaining in a packet that is being assembled."""

    @property
    def free(self) -> int:
        """Return an upper bound on the size in bytes of a message that can still fit."""
        ...

    def take(self, size: int) -> bool:
        """Reserve ``size`` bytes for an encoded message, and return whether the message fits."""
        ...


@exported_from("trio_gossip.codec")
class StreamDecoder(Protocol):
    """An incremental parser that turns one direction of a stream into frames.

    A decoder may process its input in several steps, because a few compressed bytes can expand to
    many. Such a decoder has an ``is_behind`` attribute. While that attribute is true, call
    :meth:`feed_untrusted` again, with empty data if nothing new has arrived. If a decoder has a
    ``close`` method, call it when the stream ends.
    """

    def feed_untrusted(self, data: bytes) -> list[Frame]:
        """Consume the next bytes of the stream, and return the frames that they complete.

        Raises:
            DecodeError: The data is malformed, and the rest of the stream cannot be decoded.
        """
        ...

    @property
    def buffered(self) -> int:
        """Return the number of bytes buffered for an incomplete frame."""
        ...


@exported_from("trio_gossip.codec")
class Codec(Protocol):
    """The encoder and decoder for a wire format. A codec keeps no state between messages."""

    def encode(self, message: Message) -> bytes:
        """Encode a message. The engine does this once, and reuses the bytes in many packets."""
        ...

    def room(self, packet_limit: int) -> Room:
        """Return the space available in an empty packet of at most ``packet_limit`` bytes."""
        ...

    def pack(self, parts: Sequence[bytes]) -> bytes:
        """Combine encoded messages into a packet."""
        ...

    def unpack_untrusted(self, data: bytes) -> list[Message]:
        """Decode and validate a packet, and return its messages.

        Raises:
            DecodeError: The packet is malformed.
        """
        ...

    def is_urgent(self, data: bytes) -> bool:
        """Return whether a packet starts with a probe message, judging by its first bytes.

        Probe messages are pings, indirect pings, acks and nacks. The result may be wrong for a
        malformed packet, which is harmless: it only affects the order in which packets are handled.
        """
        ...

    def encode_frame(self, frame: Frame) -> bytes:
        """Encode a stream frame, including its length prefix if the format has one."""
        ...

    def stream_decoder(self, *, accepted: bool) -> StreamDecoder:
        """Return a new decoder for the incoming data of a stream.

        ``accepted`` is true if the local member accepted the stream, and false if it opened the
        stream.
        """
        ...

    @property
    def chunk_bytes(self) -> int:
        """Return the number of bytes of a reliable message that are sent in each frame."""
        ...
