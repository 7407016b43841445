"""The datagrams of the hints service; ``docs/internals/wire_services.md`` specifies them."""

from __future__ import annotations

from enum import IntEnum
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._util.checksum import blake2b
from trio_gossip.codec import DecodeError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

OFFER: Final = 1
"""The sender has a change about the key that not all members have."""
WANT: Final = 2
"""The sender needs the other members' changes about the key."""

# A datagram starts with its type and the kind of its keys, one byte each.
_HINTS: Final = 1
_INTRODUCTION: Final = 2
_HEAD_BYTES: Final = 2
_HINT: Final = Struct("!B8s")


class KeyKind(IntEnum):
    """What a key names."""

    TOPIC = 1
    ROOM = 2


class HintList(NamedTuple):
    """A message to a home: the roles of the sender, and a key's digest, for each of some keys."""

    kind: KeyKind
    hints: list[tuple[int, bytes]]


class Introduction(NamedTuple):
    """A message from a home: the members that want a key which the receiver has offered."""

    kind: KeyKind
    names: list[str]


def digest(kind: KeyKind, key: str) -> bytes:
    """Return the bytes that stand for a key. A collision causes only a needless introduction."""
    return blake2b(bytes([kind]) + key.encode(errors="surrogatepass"), digest_size=8).digest()


def encode(message: HintList | Introduction, room: int) -> Iterator[bytes]:
    """Encode a message in as many datagrams of at most ``room`` bytes as it needs."""
    if isinstance(message, HintList):
        hints = (_HINT.pack(roles, key) for roles, key in message.hints)
        return _split(bytes([_HINTS, message.kind]), hints, room)
    names = (bytes([len(name)]) + name for name in map(str.encode, message.names))
    return _split(bytes([_INTRODUCTION, message.kind]), names, room)


def _split(head: bytes, items: Iterable[bytes], room: int) -> Iterator[bytes]:
    """Pack items into datagrams that start with ``head``, each with at least one item."""
    datagram = head
    for item in items:
        if len(datagram) + len(item) > room and datagram != head:
            yield datagram
            datagram = head
        datagram += item
    if datagram != head:
        yield datagram


def parse_untrusted(data: bytes) -> HintList | Introduction | None:
    """Decode a datagram, or return None for a type or kind of a later version.

    Raises:
        DecodeError: The datagram is malformed.
    """
    if len(data) <= _HEAD_BYTES:
        raise DecodeError("field")
    message_type = data[0]
    kind_code = data[1]
    if message_type not in (_HINTS, _INTRODUCTION) or kind_code not in (
        KeyKind.TOPIC,
        KeyKind.ROOM,
    ):
        return None
    kind = KeyKind(kind_code)
    body = data[_HEAD_BYTES:]
    if message_type == _INTRODUCTION:
        return Introduction(kind, _parse_names(body))
    if len(body) % _HINT.size:
        raise DecodeError("field")
    return HintList(kind, list(_HINT.iter_unpack(body)))


def _parse_names(body: bytes) -> list[str]:
    """Decode names that each follow one byte with their length, or raise DecodeError."""
    names: list[str] = []
    start = 0
    while start < len(body):
        end = start + 1 + body[start]
        if end > len(body):
            raise DecodeError("field")
        try:
            names.append(body[start + 1 : end].decode())
        except UnicodeDecodeError:
            raise DecodeError("field") from None
        start = end
    return names
