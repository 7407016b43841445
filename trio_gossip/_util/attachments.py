"""The payload of a typed value with bytes that are not UTF-8, which JSON cannot carry.

Those bytes are *attachments*. They precede the value's JSON, which has a reference in place of
each. ``_api/typed/binary.py`` finds them. The format is handled here, so that the command line can
show it without importing trio. ``docs/internals/wire_services.md`` specifies it.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

START: Final = b"\xc1"
"""The first byte. UTF-8 never has it, so a reader that expects JSON or text reports an error."""

_HEADER: Final = re.compile(START + rb"([1-9][0-9]{0,9}(?:,[1-9][0-9]{0,9})*+):")

_REFERENCE: Final = "\udc00"
"""The first character of a reference. It is half a surrogate pair, which no value's text has."""

_MALFORMED: Final = "its binary data is malformed"


def reference_to(index: int) -> bytes:
    """Return the JSON that stands for an attachment."""
    return json.dumps(f"{_REFERENCE}{index}").encode()


def attach(attachments: list[bytes], text: bytes) -> bytes:
    """Return the payload for JSON and the attachments to which it refers."""
    if not attachments:
        return text
    lengths = b",".join(b"%d" % len(attachment) for attachment in attachments)
    return b"".join([START, lengths, b":", *attachments, text])


def split_attachments(data: bytes) -> tuple[list[bytes], bytes]:
    """Return the two arguments of :func:`attach`. Raise ValueError for a malformed payload."""
    if not data.startswith(START):
        return [], data
    header = _HEADER.match(data)
    if header is None:
        raise ValueError(_MALFORMED)
    attachments: list[bytes] = []
    start = header.end()
    for length in header[1].split(b","):
        end = start + int(length)
        if end >= len(data):
            raise ValueError(_MALFORMED)
        attachments.append(data[start:end])
        start = end
    return attachments, data[start:]


def parse_with(attachments: list[Any], text: bytes) -> Any:
    """Parse JSON, and replace its references. Raise ValueError or RecursionError if malformed."""
    unused = {f"{_REFERENCE}{index}": item for index, item in enumerate(attachments)}

    def resolve(part: Any) -> Any:
        if part.__class__ is list:
            return [resolve(item) for item in part]
        if part.__class__ is dict:
            return {resolve(key): resolve(item) for key, item in part.items()}
        if part.__class__ is not str:
            return part
        # Each serves once, so that a small payload cannot make a large value.
        if part in unused:
            return unused.pop(part)
        try:
            part.encode()
        except UnicodeEncodeError:  # a reference to nothing, or other broken text
            raise ValueError(_MALFORMED) from None
        return part

    return resolve(json.loads(text.decode()))


def with_sizes(data: bytes) -> bytes:
    """Return a value as people should see it: as JSON with the size of each attachment."""
    if not data.startswith(START):
        return data
    try:
        attachments, text = split_attachments(data)
        sizes = [f"<{len(attachment)} bytes>" for attachment in attachments]
        shown = parse_with(sizes, text)
        return json.dumps(shown, ensure_ascii=False, separators=(",", ":")).encode()
    except (ValueError, RecursionError):  # other bytes merely begin as such a payload does
        return data
