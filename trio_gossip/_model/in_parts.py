"""The text and JSON of values, produced in parts.

As text, a binary value takes up to 40 times its size, and seconds for some megabytes. So a record
keeps its values as bytes, and they are converted a slice at a time while the record is written.

The functions here yield *pieces* of text, which may be tiny. :func:`gather` joins them into *parts*
that are worth a write. A member must let other tasks run between two parts.
"""

from __future__ import annotations

import base64
import codecs
import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, cast

from trio_gossip._model.as_json import text_fields

SLICE_BYTES: Final = 12 * 1024
"""Bytes of a value that are converted at once. Base64 needs a multiple of three."""

PART_CHARACTERS: Final = 64 * 1024
"""Length at which a part is complete. It can exceed this by one piece."""

ASCII: Final = json.JSONEncoder()
"""The style of JSON in lines and events."""

COMPACT: Final = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))
"""The style of JSON in HTTP responses."""


def gather(pieces: Iterable[str], end: str = "") -> Iterator[str]:
    """Join pieces, followed by ``end``, into parts. A short text is always a single part."""
    part: list[str] = []
    length = 0
    for piece in pieces:
        if length >= PART_CHARACTERS:
            yield "".join(part)
            part.clear()
            length = 0
        part.append(piece)
        length += len(piece)
    yield "".join(part) + end


def text_pieces(value: bytes) -> Iterator[str]:
    r"""Decode a value as UTF-8, and escape invalid bytes as in ``\xff``."""
    return codecs.iterdecode(_slices(value), "utf-8", "backslashreplace")


def json_pieces(record: Mapping[str, Any], style: json.JSONEncoder = ASCII) -> Iterator[str]:
    """Encode a record as JSON.

    A field of bytes is written as :func:`text_fields` has it, also in the records of a list.
    An iterator is written as a list.
    """
    if not any(map(_may_be_long, record.values())):
        yield style.encode(_with_text(record))  # several times faster than field by field
        return
    separator = "{"
    for name, value in record.items():
        yield separator + style.encode(name) + style.key_separator
        if isinstance(value, bytes):
            yield from _value_pieces(name, value, style)
        elif isinstance(value, list | Iterator):
            yield from _list_pieces(cast("Iterable[object]", value), style)
        else:
            yield style.encode(value)
        separator = style.item_separator
    yield "}"


def _may_be_long(value: object) -> bool:
    if isinstance(value, bytes):
        return len(value) > SLICE_BYTES
    return isinstance(value, list | Iterator)


def _with_text(record: Mapping[str, Any]) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for name, value in record.items():
        if isinstance(value, bytes):
            fields |= text_fields(name, value)
        else:
            fields[name] = value
    return fields


def _list_pieces(items: Iterable[object], style: json.JSONEncoder) -> Iterator[str]:
    yield "["
    separator = ""
    for item in items:
        yield separator
        if isinstance(item, dict):
            yield from json_pieces(cast("dict[str, Any]", item), style)
        else:
            yield style.encode(item)
        separator = style.item_separator
    yield "]"


def _value_pieces(name: str, value: bytes, style: json.JSONEncoder) -> Iterator[str]:
    """Yield a value as a string, followed by a field with its base64 if it is not valid UTF-8."""
    text_bytes = 0
    yield '"'
    for text in text_pieces(value):
        text_bytes += len(text.encode())
        yield style.encode(text)[1:-1]
    yield '"'

    # An escape is longer than its byte. This saves a pass that would validate the whole value.
    has_escapes = text_bytes > len(value)
    if has_escapes:
        yield style.item_separator + style.encode(f"{name}_base64") + style.key_separator + '"'
        for data in _slices(value):
            yield base64.b64encode(data).decode()
        yield '"'


def _slices(value: bytes) -> Iterator[bytes]:
    for start in range(0, len(value), SLICE_BYTES):
        yield value[start : start + SLICE_BYTES]
