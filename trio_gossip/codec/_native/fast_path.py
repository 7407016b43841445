"""Fast paths for the most common packets: pings and acks in a stable cluster, and service updates.

These functions read and write the same bytes as the general codec, which takes three times as long.
They return None for anything that does not have exactly the expected layout. Only the general codec
decides that a message is malformed.
"""

from __future__ import annotations

from functools import lru_cache
from struct import Struct
from typing import Final

from cbor2 import dumps

from trio_gossip.codec._native.summary import EQUAL, SUMMARY_BYTES
from trio_gossip.codec.messages import Ack, Message, Ping, ServiceNews

_ACK: Final = bytes((0x84, Ack.code, 0x1A))
"""Start of an ack: an array of four items, the code, and the head of a 32-bit sequence number."""
_ACK_TAIL: Final = b"\x40\x41" + EQUAL
"""End of an ack: an empty payload, and the one-byte summary that means "equal"."""
_PING: Final = bytes((0x86, Ping.code, 0x1A))
"""Start of a ping: an array of six items, the code, and the head of a 32-bit sequence number."""
_PING_TAIL: Final = b"\xf6\x48"
"""Bytes after a ping's two names: a null reply address, and the head of an eight-byte summary."""
_START: Final = Struct("!3sI")
"""Layout of the start of a ping or an ack: the three bytes above, then the sequence number."""
_SMALLEST_UINT32: Final = 2**16
"""Smallest integer that CBOR encodes in 32 bits."""
_UPDATE: Final = Struct("!HBBB")
"""Layout of the start of a service update: the array's head with the code, the service, and the
payload's two-byte head.
"""
_UPDATE_HEAD: Final = 0x8300 | ServiceNews.code
"""The head of an array of three items, followed by the code."""

NAMES_KEPT: Final = 4096
"""Maximum number of encoded member names in the cache for pings, which all engines of a process
share. The least recently used name is evicted, and encoded again when needed.
"""

_text: Final = lru_cache(maxsize=NAMES_KEPT)(dumps)


def read_probe(data: bytes, start: int) -> Ping | Ack | None:
    """Decode a typical ping or ack that fills ``data`` from ``start``, or return None."""
    rest = data[start + 7 :]
    if not rest:
        return None
    head, number = _START.unpack_from(data, start)
    if head == _ACK and rest == _ACK_TAIL:
        return Ack(number, b"", EQUAL)
    if head == _PING and rest[-10:-8] == _PING_TAIL:
        # The head of a short text string is 0x60 plus its length, which is itself a printable
        # character. So both names and their heads can be checked together.
        names = rest[:-10].decode("latin-1")
        if names and names.isascii() and names.isprintable():
            size = rest[0] - 0x60
            target = names[1 : size + 1]
            source = names[size + 2 :]
            # Only a length below 24 fits in the head. The second name must fill the rest exactly.
            if 0 < size < 24 and 0 < len(source) < 24 and rest[size + 1] == 0x60 + len(source):
                return Ping(number, target, source, None, rest[-8:])
    return None


def read_updates(data: bytes, start: int, count: int) -> list[Message] | None:
    """Decode ``count`` service updates that fill ``data`` from ``start``.

    Return None if the packet holds anything else, or a payload without a one-byte length field (the
    shortest encoding for 24 to 255 bytes).
    """
    messages: list[Message] = []
    unpack = _UPDATE.unpack_from
    last = len(data) - _UPDATE.size
    for _ in range(count):
        if start > last:
            return None
        head, service, kind, size = unpack(data, start)
        # CBOR encodes an integer below 24 as itself; 0x58 starts a byte string with a one-byte
        # length.
        if head != _UPDATE_HEAD or service >= 24 or kind != 0x58:
            return None
        start += 5 + size
        messages.append(ServiceNews(service, data[start - size : start]))
    return messages if start == len(data) else None


def write_update(update: ServiceNews) -> bytes | None:
    """Encode a service update that :func:`read_updates` can decode, or return None."""
    size = len(update.payload)
    if not (0 <= update.service < 24 <= size < 256):
        return None
    return _UPDATE.pack(_UPDATE_HEAD, update.service, 0x58, size) + update.payload


def write_ack(ack: Ack) -> bytes | None:
    """Encode an ack whose summary is ``EQUAL`` and that has no payload, or return None."""
    if ack.summary != EQUAL or ack.payload or not _SMALLEST_UINT32 <= ack.sequence < 2**32:
        return None
    return _START.pack(_ACK, ack.sequence) + _ACK_TAIL


def write_ping(ping: Ping) -> bytes | None:
    """Encode a ping that has a summary and no reply address, or return None."""
    if (
        len(ping.summary) != SUMMARY_BYTES
        or ping.reply_to
        or not _SMALLEST_UINT32 <= ping.sequence < 2**32
    ):
        return None
    start = _START.pack(_PING, ping.sequence)
    return b"".join((start, _text(ping.target), _text(ping.source), _PING_TAIL, ping.summary))
