"""The fields of a value's models that were not set: finding them, and unsetting them again.

JSON has every field, so each would count as set at the receiver, and a forwarded PATCH would erase
the fields that its client has left out. The sender therefore finds marks, and the receiver applies
them to the value that it has read.
"""

from __future__ import annotations

import json
from typing import Any, Final, get_args

from trio_gossip._api.typed.marks import (
    ByColumn,
    ByName,
    ByPosition,
    Column,
    Flag,
    Marks,
    UnsetWithParts,
)
from trio_gossip._api.typed.shapes import are_rows, fields_of, is_flat, sent_fields_of

_TYPED_DICT_KEYS: Final = 100
"""Number of keys up to which a dict may be a TypedDict. A larger one can be marked by column."""

_LEAVES: Final = frozenset([str, int, float, bool, type(None)])
"""The classes whose values have no parts, and so no marks."""

# Looking a member up in its enum is slow, and these are needed for each field.
_UNSET: Final = Flag.UNSET
_OMITTED: Final = Flag.OMITTED


class _JsonModel(dict[str, Any]):
    """A JSON object that takes marks as a model does."""

    def __init__(self, fields: dict[str, Any]) -> None:
        super().__init__(fields)
        self.__pydantic_fields_set__ = set(fields)


def _items(value: Any) -> Any:
    """Return the values of a dict, or the items of a list or tuple. Other values have none."""
    kind = value.__class__
    if issubclass(kind, dict):
        return value.values()
    return value if issubclass(kind, (list, tuple)) else ()


def _column_values(rows: Any, name: str) -> list[Any]:
    """Return the value of one field in each row, with None for a row that lacks the field."""
    return [
        (row if type(row) is _JsonModel else getattr(row, "__dict__", {})).get(name) for row in rows
    ]


# -- the sender -------------------------------------------------------------------------


def find_marks(value: Any, *, omit: bool) -> Marks | None:
    """Return the marks of a value, or None if it needs none.

    Args:
        value: A record, a container or any other value.
        omit: Whether to mark defaults as omitted, so that the receiver does not validate them.
    """
    kind = value.__class__
    if not fields_of(kind):
        return _mark_container(value, omit=omit)

    sent_fields = sent_fields_of(kind)
    # Only a model knows which fields were set. For a dataclass this is None.
    given = getattr(value, "__pydantic_fields_set__", None)
    marks = ByName()
    for name, part in getattr(value, "__dict__", {}).items():
        if name not in sent_fields:
            continue
        may_be_unset = given is None or name not in given
        if omit and may_be_unset and _is_default(part, sent_fields[name]):
            marks[name] = _OMITTED
        elif may_be_unset and given is not None:
            # Such a value, made by a factory for example, may hold further defaults to omit.
            marks[name] = UnsetWithParts(find_marks(part, omit=True)) if omit else _UNSET
        elif type(part) not in _LEAVES and (inner := find_marks(part, omit=omit)):
            marks[name] = inner
    return marks or None


def _is_default(value: object, field: Any) -> bool:
    """Return whether a field has its default, unless that may be the tag of a union's member."""
    is_same = type(value) is type(field.default) and value == field.default
    hint = getattr(field, "annotation", None) or field.type  # of a model, or of a dataclass
    return is_same and value not in get_args(hint)


def _mark_container(value: Any, *, omit: bool) -> Marks | None:
    """Return the marks of a value that is not a record."""
    if not omit:  # a column cannot say that a field is omitted
        # Columns go by position, which a smaller dict may lose: validation reorders a TypedDict.
        is_large_dict = value.__class__ is dict and len(value) > _TYPED_DICT_KEYS
        rows = list(value.values()) if is_large_dict else value
        if are_rows(rows):
            return _mark_rows(rows)

    items = _items(value)
    if _LEAVES.issuperset(map(type, items)):
        return None
    found = [find_marks(item, omit=omit) for item in items]
    if not any(found):
        return None
    # By key where possible, since validation reorders a TypedDict.
    if hasattr(value, "keys") and {str}.issuperset(map(type, value)):
        return ByName(zip(value, [inner or Flag.NOTHING for inner in found], strict=True))
    return ByPosition(found)


def _mark_rows(rows: list[Any]) -> ByColumn | None:
    """Return the marks of a list of models of one class."""
    kind = rows[0].__class__
    given_by_row = [row.__pydantic_fields_set__ for row in rows]
    always_given = given_by_row[0].intersection(*given_by_row)
    columns: dict[str, Column] = {}
    for name in fields_of(kind):
        digits = ""
        if name not in always_given:
            digits = "".join(["0" if name in given else "1" for given in given_by_row])
        inner = None
        if not is_flat(kind) and name in sent_fields_of(kind):
            inner = find_marks(_column_values(rows, name), omit=False)
        if digits or inner:
            columns[name] = Column(digits, inner)
    return ByColumn(columns) if columns else None


# -- the receiver -----------------------------------------------------------------------


def apply_marks(value: Any, marks: Marks) -> None:
    """Unset the marked fields of models, and remove the omitted ones from parsed JSON.

    Marks for parts that the value lacks are ignored, since the receiver's type may differ from the
    sender's.
    """
    if isinstance(marks, ByName):
        _apply_by_name(value, marks)
    elif isinstance(marks, ByPosition):
        for item, inner in zip(_items(value), marks.items, strict=False):
            if inner is not None:
                apply_marks(item, inner)
    else:
        for name, column in marks.columns.items():
            _apply_column(_items(value), name, column)


def _apply_by_name(value: Any, marks: ByName) -> None:
    """Apply marks to the fields of a record, or to the values of a dict."""
    is_dict = issubclass(value.__class__, dict)
    parts: Any = value if is_dict else getattr(value, "__dict__", {})
    given = getattr(value, "__pydantic_fields_set__", None)  # None unless it is a model
    for name, mark in marks.items():
        if mark is _UNSET:
            if given:
                given.discard(name)
            continue
        if isinstance(mark, Flag):
            # Marks are applied to the JSON, and again to the model, whose default must stay.
            if mark is _OMITTED and is_dict:
                parts.pop(name, None)
            continue

        inner: Marks | None
        if isinstance(mark, UnsetWithParts):
            if given:
                given.discard(name)
            inner = mark.inner
        else:
            inner = mark
        if inner is not None:
            # The JSON of a RootModel is that of its one field.
            if_missing = value if name == "root" else None
            apply_marks(parts.get(name, if_missing), inner)


def _apply_column(rows: Any, name: str, column: Column) -> None:
    if column.inner is not None:
        apply_marks(_column_values(rows, name), column.inner)
    for row, digit in zip(rows, column.digits, strict=False):
        if digit == "1" and (given := getattr(row, "__pydantic_fields_set__", None)):
            given.discard(name)


def without_omitted(body: bytes, marks: Marks) -> bytes:
    """Return JSON without the fields that the receiver is to fill with their defaults."""
    tree = json.loads(body)
    apply_marks(tree, marks)
    return json.dumps(tree).encode()


def without_unset(body: bytes, marks: Marks) -> bytes:
    """Return JSON with only the fields that were set."""
    models: list[_JsonModel] = []

    def collect(fields: dict[str, Any]) -> _JsonModel:
        model = _JsonModel(fields)
        models.append(model)
        return model

    tree = json.loads(body, object_hook=collect)
    apply_marks(tree, marks)
    for model in models:
        for name in model.keys() - model.__pydantic_fields_set__:
            del model[name]
    return json.dumps(tree).encode()
