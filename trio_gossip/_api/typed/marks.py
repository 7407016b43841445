"""The marks that tell a receiver which fields of a value's models were not set, and their bytes.

Marks have the shape of the value that they describe, and None stands for a part without any. They
follow the value's JSON as white space, so other readers get the same value with all its fields.
``docs/wire_services.rst`` specifies the format.
"""

from __future__ import annotations

import json
from enum import IntEnum
from typing import Any, Final, TypeAlias

import attrs

from trio_gossip._util.white_space import split_marks, to_white_space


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
    """The mark of a field that was not set, and in whose value defaults may be omitted."""

    inner: Marks | None


class ByName(dict[str, "Mark"]):
    """The marks of a record's fields, or of the values of a dict whose keys are text.

    A value may have one for each of many models. So this is a dict, which JSON writes as it is.
    """

    __slots__ = ()


@attrs.define
class ByPosition:
    """The marks of a container's items, in their order."""

    items: list[Marks | None]


@attrs.define
class Column:
    """The marks of one field in a list of models.

    Attributes:
        digits: For each model, "1" if the field is unset and "0" if not. Empty if all have set it.
        inner: The marks of the list of this field's values.
    """

    digits: str
    inner: Marks | None


@attrs.define
class ByColumn:
    """The marks of a list of models of one class, which are faster to find field by field."""

    columns: dict[str, Column]


Marks: TypeAlias = ByName | ByPosition | ByColumn
"""The marks of the parts of a value."""

Mark: TypeAlias = Flag | UnsetWithParts | Marks
"""The mark of one field of a record."""

_FLAGS: Final = {flag.value: flag for flag in Flag}


def attach(data: bytes, marks: Marks | None, *, omit: bool) -> bytes:
    """Append marks to JSON, without a line break, which would split a line-based stream.

    Args:
        data: The JSON of a value.
        marks: The marks of that value.
        omit: Whether the receiver is to remove the omitted fields before it validates the JSON.
    """
    if marks is None:
        return data
    return data + to_white_space(_ENCODER.encode([int(omit), marks]))


def detach(data: bytes) -> tuple[bytes, Marks | None, bool]:
    """Return the three arguments from which :func:`attach` has made a payload.

    Malformed marks may raise any exception.
    """
    body, tree, omit = split_marks(data)
    return body, _parse_marks(tree), omit


def _to_json(mark: UnsetWithParts | ByPosition | ByColumn) -> object:
    """Convert one mark that JSON cannot write as it is. The encoder goes on with its parts."""
    if isinstance(mark, ByPosition):
        return [item or Flag.NOTHING for item in mark.items]
    if isinstance(mark, ByColumn):
        columns = mark.columns.items()
        return {name: [column.digits, column.inner or Flag.NOTHING] for name, column in columns}
    return [Flag.UNSET, mark.inner or Flag.NOTHING]


_ENCODER: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False, default=_to_json)


def _parse_marks(tree: Any) -> Marks | None:
    """Read the marks of a value from parsed JSON."""
    if not tree:
        return None
    if tree.__class__ is list:
        return ByPosition([_parse_marks(item) for item in tree])

    marks = ByName()
    for name, part in tree.items():
        if part.__class__ is int:
            marks[name] = _FLAGS[part]
        # The first item of a list tells what it is: marks by position begin with neither text
        # nor a flag.
        elif part.__class__ is list and isinstance(part[0], str):
            return _parse_columns(tree)  # an object with one column has nothing but columns
        elif part.__class__ is list and part[0] == Flag.UNSET:
            marks[name] = UnsetWithParts(_parse_marks(part[1]))
        else:
            marks[name] = _parse_marks(part) or Flag.NOTHING
    return marks


def _parse_columns(tree: dict[str, Any]) -> ByColumn:
    return ByColumn(
        {name: Column(digits, _parse_marks(inner)) for name, (digits, inner) in tree.items()}
    )
