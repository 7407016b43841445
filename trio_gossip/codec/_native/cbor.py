"""Restricted CBOR decoding for untrusted input: flat arrays, with no tags, maps or trailing bytes.

``cbor2`` decodes everything that RFC 8949 allows, and much of that can be abused. A
regular-expression tag costs 300 ms for a single packet, shared references build cycles, and big
integers can be chosen so that their hashes collide. This module accepts only arrays of scalar
values, whose types the caller then validates.
"""

from __future__ import annotations

from io import BytesIO
from typing import Any, Final, NoReturn

from cbor2 import CBORDecoder, CBORError

from trio_gossip.codec._base import DecodeError

_TAGS_WITH_DECODERS: Final = (
    *(0, 1, 2, 3, 4, 5, 25, 28, 29, 30, 35, 36, 37, 52, 54, 100),
    *(256, 258, 260, 261, 1004, 43000, 55799),
)
"""Tags that cbor2 6.3 decodes natively. ``tag_hook`` is not called for these tags, so each decoder
is overridden. A test tries all tags, in case a later cbor2 adds a decoder.
"""


class _TagError(ValueError):
    """The input contains a CBOR tag."""


def _refuse(*_: object) -> NoReturn:
    raise _TagError


_REFUSALS: Final[dict[int, Any]] = dict.fromkeys(_TAGS_WITH_DECODERS, _refuse)


def load_short_array(data: bytes, start: int) -> list[Any] | None:
    """Decode a short array of simple items that extends from ``start`` to the end of ``data``.

    This is a fast path. Most packets hold a single ping or ack, which consists of integers, names
    and a few bytes. Setting up cbor2 and its guards for such a packet takes three times as long as
    this function. The function never rejects input: it returns None for anything else, and
    :func:`load_arrays_untrusted` then decodes or rejects the data.
    """
    items: list[Any] = []
    at = start + 1
    # In CBOR, an item's first byte is its type plus a value or length, if that is below 0x18.
    count = data[start] - 0x80 if start < len(data) else 0
    if not 0 < count < 0x18:
        return None
    try:
        for _ in range(count):
            head = data[at]
            at += 1
            if head < 0x18:  # A small integer.
                items.append(head)
            elif head == 0x1A:  # An integer of four bytes.
                items.append(int.from_bytes(data[at : at + 4], "big"))
                at += 4
            elif 0x60 <= head < 0x78:  # Short text.
                stop = at + head - 0x60
                items.append(data[at:stop].decode())
                at = stop
            elif 0x40 <= head < 0x58:  # Short bytes.
                stop = at + head - 0x40
                items.append(data[at:stop])
                at = stop
            elif head == 0x18:  # An integer of one byte, such as the code of an RPC frame.
                items.append(data[at])
                at += 1
            elif head == 0x19:  # An integer of two bytes.
                items.append(int.from_bytes(data[at : at + 2], "big"))
                at += 2
            elif head == 0xF6:  # Null.
                items.append(None)
            else:
                return None
    except (IndexError, UnicodeDecodeError):
        return None
    # A slice past the end raises nothing, so this catches a truncated item as well as excess bytes.
    return items if at == len(data) else None


def load_arrays_untrusted(data: bytes, start: int, count: int) -> list[list[Any]]:
    """Decode ``count`` short, flat arrays that extend from ``start`` to the end of ``data``.

    The head of each array is checked before cbor2 sees it. An array must have 1 to 23 items, and
    must not contain arrays or maps with items of their own. So the number of messages bounds the
    number of objects that a packet can create. Without this check, cbor2 spends 8 ms on 65,000
    empty arrays or simple values.

    Raises:
        DecodeError: With the reason ``"cbor"``, ``"shape"`` or ``"trailing"``. No other exception
            is raised.
    """
    stream = BytesIO(data)
    stream.seek(start)
    arrays: list[list[Any]] = []
    try:
        # Use a new decoder for each packet: reused decoders have leaked values between inputs
        # (CVE-2025-68131). Within a packet, only shared references could carry over from one array
        # to the next, and their tags are rejected.
        decode = CBORDecoder(
            stream,
            max_depth=1,
            allow_indefinite=False,
            allow_duplicate_keys=False,
            tag_hook=_refuse,
            object_hook=_refuse,
            semantic_decoders=_REFUSALS,
        ).decode
        for _ in range(count):
            if not b"\x81" <= data[start : start + 1] <= b"\x97":
                break
            arrays.append(decode())
            start = stream.tell()
    except (CBORError, ValueError, EOFError, RecursionError, MemoryError) as error:
        raise DecodeError("cbor") from error
    if len(arrays) < count:
        raise DecodeError("shape" if start < len(data) else "cbor")
    if start != len(data):
        raise DecodeError("trailing")
    return arrays
