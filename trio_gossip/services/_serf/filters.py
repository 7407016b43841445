"""Serf's query filters, which select members by name or by regular expressions on tags."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from trio_gossip._util.messagepack import OutOfData, UnpackException, unpacker, write
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.services._serf.pattern_syntax import PatternError
from trio_gossip.services._serf.patterns import Budget, matches
from trio_gossip.services._serf.wire import MESSAGE_BYTES_MAX, TEXT_BYTES_MAX, read_map

# The first byte of a filter gives its kind.
BY_NAME: Final = 0
BY_TAG: Final = 1


def write_names(names: Iterable[str]) -> bytes:
    """Encode a filter that selects the members with these names."""
    return bytes((BY_NAME,)) + write(list(names))


def selects(filters: Iterable[bytes], name: str, tags: Mapping[str, str]) -> bool:
    """Return whether all filters select the member with this name and these tags.

    Raises:
        DecodeError: A filter is malformed.
        PatternError: A pattern is invalid, or is too expensive to match.
    """
    budget = Budget()
    return all(_selects(encoded, name, tags, budget) for encoded in filters)


def _selects(data: bytes, name: str, tags: Mapping[str, str], budget: Budget) -> bool:
    if data[:1] == bytes((BY_NAME,)):
        return name.encode() in _names(data[1:])
    if data[:1] != bytes((BY_TAG,)):
        raise DecodeError("filter")
    found = read_map(data[1:])
    value = tags.get(fields.text(found, b"Tag"), "")
    pattern = fields.data(found, b"Expr", TEXT_BYTES_MAX).decode(errors="replace")
    try:
        return matches(pattern, value, budget)
    except PatternError as error:
        raise PatternError(f"the tag pattern {pattern[:100]!r} is refused: {error}") from None


def _names(data: bytes) -> Iterator[object]:
    reader = unpacker(MESSAGE_BYTES_MAX)
    reader.feed(data)
    try:
        for _ in range(reader.read_array_header()):
            yield reader.unpack()
    except (ValueError, OutOfData, UnpackException):
        raise DecodeError("filter") from None
