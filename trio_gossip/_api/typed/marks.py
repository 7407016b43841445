"""The marks that tell a receiver which fields of a value's models were not set, and their bytes.

Marks have the shape of the value that they describe, and None stands for a part without any. They
follow the value's JSON as white space, so other readers get the same value with all its fields.
``docs/internals/wire_services.md`` specifies the format.
"""

from __future__ import annotations

import json
from enum import IntEnum
from functools import lru_cache
from typing import Any, Final, TypeAlias

import attrs

from trio_gossip._util.white_space import from_white_space, split_marks, to_white_space


class Flag(IntEnum):
    """The mark of a field as a whole. Its value is its number on the wire."""

    NOTHING = 0
    """No mark, for a dict's marks, which list every key. On the wire it also stands for None."""
    UNSET = 1
    """The field was not set."""
    OMITTED = 2
    """The field has its default, which the receiver is to make itself instead of reading it."""


@attrs.define
class UnsetWithParts:
    """The mark of a field that was not set, and in whose value there may be further marks."""

    inner: Marks | None


class ByName(dict[str, "Mark"]):
    """The marks of a record's fields, of the values of a dict with text keys, or of columns.

    A value may have one for each of many models. So this is a dict, which JSON writes as it is.
    """

    __slots__ = ()


class OnlyUnset(ByName):
    """Received marks that are all ``Flag.UNSET``, as most are. They are applied in one step."""

    __slots__ = ()


@attrs.define
class ByPosition:
    """The marks of a container's items, in their order."""

    items: list[Marks | None]


@attrs.define
class Column:
    """The marks of one field in a list of models of one class, which are faster to find this way.

    Attributes:
        digits: For each model, "1" if the field is unset and "0" if not. Empty if all have set it.
        inner: The marks of the list of this field's values.
    """

    digits: str
    inner: Marks | None


@attrs.define
class Malformed:
    """A part of received marks that follows no rule. It is an error only where it is applied."""


Marks: TypeAlias = ByName | ByPosition | Malformed
"""The marks of the parts of a value."""

Mark: TypeAlias = Flag | UnsetWithParts | Column | Marks
"""The mark of one field."""

_UNSET: Final = Flag.UNSET  # looking a member up in its enum is slow

# A program's values have few different marks, and compressing them costs more than a small value's
# JSON. So the latest ones are kept. Only short ones are, which limits the memory that they take.
_CACHED: Final = 256
_SHORT_TEXT: Final = 512
_SHORT_SPACE: Final = 2048


def encode_marks(marks: Marks | None, *, omit: bool) -> bytes:
    """Return the white space to append to JSON. It has no line break, which would split a stream.

    With ``omit``, the receiver removes the omitted fields before it validates the JSON.
    """
    if marks is None:
        return b""
    text = _ENCODER.encode([int(omit), marks])
    return _encode_short(text) if len(text) < _SHORT_TEXT else to_white_space(text)


def detach(data: bytes) -> tuple[bytes, Marks | None, bool]:
    """Split a payload into its JSON and the two arguments of :func:`encode_marks`.

    Payloads may share the marks, so do not change them. Marks that cannot be decoded at all may
    raise any exception.
    """
    body = data.rstrip()  # twice as fast as naming the two characters of marks
    # Fast path: `split_marks` would find no marks either.
    if body == data:
        return data, None, False
    space = data[len(body) :]
    if len(space) < _SHORT_SPACE and (decoded := _decode_short(space)):
        marks, omit = decoded
        return body, marks, omit
    body, tree, omit = split_marks(data)
    return body, _parse_marks(tree), omit


_encode_short: Final = lru_cache(maxsize=_CACHED)(to_white_space)


@lru_cache(maxsize=_CACHED)
def _decode_short(space: bytes) -> tuple[Marks | None, bool] | None:
    """Return the marks and the flag ``omit``, or None unless the white space holds short marks."""
    if space.strip(b" \t"):  # other white space, such as a line break
        return None
    text = from_white_space(space, _SHORT_TEXT)
    if text is None or len(text) == _SHORT_TEXT:  # a text of that length may have been cut off
        return None
    omit, tree = json.loads(text)
    marks = _parse_marks(tree)
    # Fast path: as a plain `ByName`, these marks would unset the same fields one by one.
    if isinstance(marks, ByName) and all(mark is _UNSET for mark in marks.values()):
        marks = OnlyUnset(marks)
    return marks, bool(omit)


def _to_json(mark: UnsetWithParts | ByPosition | Column) -> object:
    """Convert one mark that JSON cannot write as it is. The encoder goes on with its parts."""
    if isinstance(mark, ByPosition):
        return [item or Flag.NOTHING for item in mark.items]
    if isinstance(mark, Column):
        return [mark.digits, mark.inner or Flag.NOTHING]
    return [Flag.UNSET, mark.inner or Flag.NOTHING]


_ENCODER: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False, default=_to_json)


def _parse_marks(tree: Any) -> Marks | None:
    """Read the marks of a value from parsed JSON."""
    if not tree:
        return None
    if tree.__class__ is list:
        return ByPosition([_parse_marks(item) for item in tree])
    if tree.__class__ is not dict:
        return Malformed()

    marks = ByName()
    for name, part in tree.items():
        if part == 1:  # most fields, and stored bytes that were edited to true or 1.0
            marks[name] = _UNSET
        elif part.__class__ is dict:  # fast path: the last case of `_parse_mark` does the same
            marks[name] = _parse_marks(part) or Flag.NOTHING
        else:
            marks[name] = _parse_mark(part)
    return marks


def _parse_mark(part: Any) -> Mark:
    """Read the mark of one field from parsed JSON that is neither 1 nor an object."""
    # The first item of a list tells what it is: marks by position begin with neither text nor 1.
    match part:
        case Flag.OMITTED:
            return Flag.OMITTED
        case [str(digits), inner]:  # pyright: ignore[reportUnknownVariableType]
            return Column(digits, _parse_marks(inner))
        case [Flag.UNSET, Flag.OMITTED, *_]:
            return Flag.UNSET
        case [Flag.UNSET, inner, *_]:  # pyright: ignore[reportUnknownVariableType]
            return UnsetWithParts(_parse_marks(inner))
        case [] | [Flag.UNSET] | [str(), *_]:
            return Malformed()
        case _:
            return _parse_marks(part) or Flag.NOTHING
