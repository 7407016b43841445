"""The frames that carry the chunks of a long payload, written and read without copying their data.

These are the bytes that the general codec has for a ``Piece``. A frame that is spelled in any other
way is left to that codec, which alone decides that a frame is malformed.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, NamedTuple

from trio_gossip.codec._native.frames import SERVICE_BYTES_MAX
from trio_gossip.codec._native.version import WIRE_VERSION
from trio_gossip.codec.messages import Piece

_START: Final = bytes((0x84, WIRE_VERSION, 0x18, Piece.code))
"""The start of the frame's body: an array of four items, the version and the code."""

_UNSIGNED: Final = 0x00
_BYTES: Final = 0x40
"""Two of CBOR's major types, as they stand in the first byte of an item."""

_NUMBER_FORMATS: Final = {
    24: Struct("!BB"),
    25: Struct("!BH"),
    26: Struct("!BI"),
    27: Struct("!BQ"),
}
"""The layout of an item's head, by what its first byte has besides the major type."""

LONGEST_HEAD_BYTES: Final = len(_START) + 9 + 9
"""The most bytes that the body of a frame has before the chunk's data."""


class ChunkHead(NamedTuple):
    """A chunk's call number, its size, and where its data begins in the body of its frame."""

    number: int
    size: int
    data_at: int


def write_chunk_head(number: int, size: int) -> bytes:
    """Return all of a frame that precedes a chunk's ``size`` bytes, with the length prefix."""
    head = _START + _write_head(_UNSIGNED, number) + _write_head(_BYTES, size)
    return (len(head) + size).to_bytes(4, "big") + head


def read_chunk_head(start: bytes, length: int) -> ChunkHead | None:
    """Return the head of a valid chunk, or None if the frame may be anything else.

    Args:
        start: The first bytes of the frame's body. With fewer than ``LONGEST_HEAD_BYTES``, the
            result is None.
        length: The length of the whole body.
    """
    if len(start) < LONGEST_HEAD_BYTES or not start.startswith(_START):
        return None
    number_format = _NUMBER_FORMATS.get(start[len(_START)] - _UNSIGNED)
    if number_format is None:
        return None
    size_at = len(_START) + number_format.size
    size_format = _NUMBER_FORMATS.get(start[size_at] - _BYTES)
    if size_format is None:
        return None
    _, number = number_format.unpack_from(start, len(_START))
    _, size = size_format.unpack_from(start, size_at)
    data_at = size_at + size_format.size
    if data_at + size != length or size > SERVICE_BYTES_MAX:
        return None
    return ChunkHead(number, size, data_at)


def _write_head(major_type: int, number: int) -> bytes:
    """Encode the head of a CBOR item in its shortest form."""
    if number < 24:
        return bytes((major_type + number,))
    for mark, layout in _NUMBER_FORMATS.items():
        if number < 256 ** (layout.size - 1):
            return layout.pack(major_type + mark, number)
    raise OverflowError(f"{number} does not fit into the head of a CBOR item")
