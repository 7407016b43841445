"""The encoding of a request's trace context: its call number, then a line for each field."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

CONTEXT_BYTES_MAX: Final = 10 * 1024
"""Maximum bytes of a request's trace context, which has room for the 8 KiB of W3C baggage. A caller
leaves out the longest fields until the rest fits, and a server ignores a longer context.
"""


def encode_context(number: int, fields: dict[str, str], increment: Callable[[str], None]) -> bytes:
    """Return a call's trace context, and count the fields that cannot be sent."""
    data = number.to_bytes(8, "big")
    lines = (f"{name}:{value}\n".encode(errors="replace") for name, value in fields.items())
    for line in sorted(lines, key=len):  # shortest first, so that the longest are left out
        fits = len(data) + len(line) <= CONTEXT_BYTES_MAX
        is_one_line = line.count(b"\n") == 1  # a line feed within it would start another field
        if fits and is_one_line:
            data += line
        else:
            increment("ask_context_dropped")
    return data


def decode_context(number: int, data: bytes) -> dict[str, str]:
    """Return the fields of a trace context, or none if it belongs to another call."""
    if data[:8] != number.to_bytes(8, "big"):
        return {}
    lines = (line.partition(":") for line in data[8:].decode(errors="replace").split("\n"))
    return {name: value for name, _, value in lines if value}
