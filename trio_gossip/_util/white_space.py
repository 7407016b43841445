"""The white space after a typed value's JSON, which holds the marks of its unset fields.

``_api/typed/marks.py`` says what the marks mean. Their bytes are handled here, so that the command
line can leave them out without importing trio. ``docs/internals/wire_services.md`` specifies the
format.
"""

from __future__ import annotations

import json
import reprlib
import zlib
from typing import Any, Final

from trio_gossip._util.attachments import with_sizes

_START: Final = b"\t \t\t  \t "
"""The byte 0xB2 as white space, which tells marks from white space that means nothing."""

_TO_SPACE: Final = bytes.maketrans(b"01", b" \t")
_TO_BITS: Final = bytes.maketrans(b" \t", b"01")


def to_white_space(text: str) -> bytes:
    """Encode the JSON ``[omit, marks]`` as spaces and tabs."""
    packed = zlib.compress(text.encode(), level=1, wbits=-9)
    bits = f"{int.from_bytes(packed):0{8 * len(packed)}b}"
    return _START + bits.encode().translate(_TO_SPACE)


def from_white_space(space: bytes, length_max: int) -> bytes | None:
    """Decode up to ``length_max`` bytes of that JSON. Return None for other white space."""
    if not space.startswith(_START):
        return None
    bits = space[len(_START) :].translate(_TO_BITS)
    packed = int(bits, 2).to_bytes(len(bits) // 8)
    return zlib.decompressobj(-15).decompress(packed, length_max)


def split_marks(data: bytes) -> tuple[bytes, Any, bool]:
    """Split a payload into its value's JSON, its marks as parsed JSON, and its flag ``omit``.

    A payload without marks is returned whole, with None for them. Malformed marks may raise any
    exception.
    """
    body = data.rstrip(b" \t")
    inflated_max = 16 * len(data) + 65536  # keeps a small payload from inflating into a large one
    text = from_white_space(data[len(body) :], inflated_max)
    if text is None:
        return data, None, False
    omit, tree = json.loads(text)
    return body, tree, bool(omit)


def readable_value(data: bytes) -> bytes:
    """Return a value as people should see it: without marks, and with sizes for its attachments."""
    try:
        body, _, _ = split_marks(data)
    except Exception:  # the value's own white space merely begins as marks do
        return data
    return with_sizes(body)


def abbreviate_value(data: bytes | None) -> str:
    """Return a short ``repr`` of a value. It shows both ends, of which marks would fill one."""
    return reprlib.repr(None if data is None else readable_value(data))
