"""Whom a question is for: members by name, or by patterns of their tags."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from trio_gossip._util.messagepack import OutOfData, UnpackException, unpacker, write
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.services._serf.wire import MESSAGE_BYTES_MAX, TEXT_BYTES_MAX, read_map

BY_NAME, BY_TAG = 0, 1

STEPS_MAX: Final = 1_000_000
"""Most steps that a pattern may take on a tag. One that may take more fits nobody: it is written by
others, and some take years."""

_PART: Final = re.compile(
    r"""  \\\W  |  \\[dws]  |  [.^$]  |  ^\(\?i\)           # a character, a kind, an end, any case
        |  \[\^?(?:[\w .:/@,]-[\w .:/@,]|[\w .:/@,])+-?\]  # one of these
        |  (?P<group>\((?!\?))  |  (?P<end>\)[*+?]?)  |  (?P<or>\|)
        |  (?P<repeated>[*+?])  |  [^\\\[\](){}*+?|]
    """,
    re.VERBOSE,
)
"""What both Go and Python know, and mean the same by."""


def write_names(names: Iterable[str]) -> bytes:
    """For members with one of these names."""
    return bytes((BY_NAME,)) + write(list(names))


def fits(filters: Iterable[bytes], name: str, tags: Mapping[str, str]) -> bool:
    """Whether a question is for the member with this name and these tags.

    Raises:
        DecodeError: a filter makes no sense, or would take too long.
    """
    return all(_fits(each, name, tags) for each in filters)


def _fits(data: bytes, name: str, tags: Mapping[str, str]) -> bool:
    if data[:1] == bytes((BY_NAME,)):
        return name.encode() in _names(data[1:])
    if data[:1] != bytes((BY_TAG,)):
        raise DecodeError("filter")
    found = read_map(data[1:])
    value = tags.get(fields.text(found, b"Tag"), "")
    pattern = fields.text(found, b"Expr", TEXT_BYTES_MAX)
    if _steps(pattern, len(value)) > STEPS_MAX:
        raise DecodeError("filter")
    try:
        return re.search(pattern, value) is not None
    except re.error:
        raise DecodeError("filter") from None


def _names(data: bytes) -> Iterator[object]:
    """The names in an array."""
    reader = unpacker(MESSAGE_BYTES_MAX)
    reader.feed(data)
    try:
        for _ in range(reader.read_array_header()):
            yield reader.unpack()
    except (ValueError, OutOfData, UnpackException):
        raise DecodeError("filter") from None


def _steps(pattern: str, length: int) -> float:
    """At most so many steps it takes on so long a text, to try all ways."""
    steps = (length + 1.0) * (len(pattern) + 1)
    choices = [1]
    """Of each open group, and before them of the whole."""
    at = 0
    while at < len(pattern):
        part = _PART.match(pattern, at)
        if part is None or part["end"] not in (None, ")"):  # ways to repeat a group have no bound
            raise DecodeError("filter")
        if part["repeated"]:
            steps *= length + 1
        elif part["or"]:
            choices[-1] += 1
        elif part["group"]:
            choices.append(1)
        elif part["end"] and len(choices) > 1:
            steps *= choices.pop()
        at = part.end()
    return steps * choices[0]
