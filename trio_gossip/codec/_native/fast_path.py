"""Shortcuts for the commonest packets: the ping and ack of a cluster at rest, and service news.

What is not just so is left to the general way, which takes three times as long, and which alone
says what is wrong with a message.
"""

from __future__ import annotations

from functools import lru_cache
from struct import Struct
from typing import Final

from cbor2 import dumps

from trio_gossip.codec._native.summary import EQUAL, SUMMARY_BYTES
from trio_gossip.codec.messages import Ack, Message, Ping, ServiceNews

_ACK: Final = b"\x84\x02\x1a"
"""Four items: the code, a number of 32 bits, ..."""
_ACK_TAIL: Final = b"\x40\x41" + EQUAL
"""... no payload, and a summary of one byte."""
_PING: Final = b"\x86\x00\x1a"
"""Six items: the code, a number of 32 bits, two names, ..."""
_PING_TAIL: Final = b"\xf6\x48"
"""... no other address, and a summary of eight bytes."""
_START: Final = Struct("!3sI")
"""How both begin: three bytes as above, and the number."""
_SMALLEST_UINT32: Final = 2**16
"""CBOR writes smaller numbers in fewer bytes."""
_UPDATE: Final = Struct("!HBBB")
"""How service news begins: the array's head with the code, the service, and the payload's head."""
_UPDATE_HEAD: Final = 0x8300 | ServiceNews.code
"""Three items, of which the first is the code."""

NAMES_KEPT: Final = 4096
"""Names that a process remembers as they were written into pings, shared by all its engines. Beyond
it the least used is written again."""

_text: Final = lru_cache(maxsize=NAMES_KEPT)(dumps)


def read_probe(data: bytes, start: int) -> Ping | Ack | None:
    """Read the one message that fills ``data`` from ``start``; None if it is another one."""
    rest = data[start + 7 :]
    if not rest:
        return None
    head, number = _START.unpack_from(data, start)
    if head == _ACK and rest == _ACK_TAIL:
        return Ack(number, b"", EQUAL)
    if head == _PING and rest[-10:-8] == _PING_TAIL:
        # The byte before a short text is 0x60 and its length: a letter itself.
        names = rest[:-10].decode("latin-1")
        if names and names.isascii() and names.isprintable():
            size = rest[0] - 0x60
            target, source = names[1 : size + 1], names[size + 2 :]
            if 0 < size < 24 and 0 < len(source) < 24 and rest[size + 1] == 0x60 + len(source):
                return Ping(number, target, source, None, rest[-8:])
    return None


def read_updates(data: bytes, start: int, count: int) -> list[Message] | None:
    """Read ``count`` messages of service news that fill ``data`` from ``start``.

    Return None if there is anything else, or a payload that is not 24 to 255 bytes long.
    """
    messages: list[Message] = []
    unpack, last = _UPDATE.unpack_from, len(data) - _UPDATE.size
    for _ in range(count):
        if start > last:
            return None
        head, service, kind, size = unpack(data, start)
        # CBOR writes a number below 24 as itself; 0x58 is a byte string with a one-byte length.
        if head != _UPDATE_HEAD or service >= 24 or kind != 0x58:
            return None
        start += 5 + size
        messages.append(ServiceNews(service, data[start - size : start]))
    return messages if start == len(data) else None


def write_update(update: ServiceNews) -> bytes | None:
    """Encode news that :func:`read_news` can read; return None for any other."""
    size = len(update.payload)
    if not (0 <= update.service < 24 <= size < 256):
        return None
    return _UPDATE.pack(_UPDATE_HEAD, update.service, 0x58, size) + update.payload


def write_ack(ack: Ack) -> bytes | None:
    """The bytes of an ack that says the same; None for another one."""
    if ack.summary != EQUAL or ack.payload or not _SMALLEST_UINT32 <= ack.sequence < 2**32:
        return None
    return _START.pack(_ACK, ack.sequence) + _ACK_TAIL


def write_ping(ping: Ping) -> bytes | None:
    """The bytes of a ping with a summary and no other address; None for another one."""
    if (
        len(ping.summary) != SUMMARY_BYTES
        or ping.reply_to
        or not _SMALLEST_UINT32 <= ping.sequence < 2**32
    ):
        return None
    start = _START.pack(_PING, ping.sequence)
    return b"".join((start, _text(ping.target), _text(ping.source), _PING_TAIL, ping.summary))
