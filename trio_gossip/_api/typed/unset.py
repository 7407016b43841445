"""The marks that tell a receiver which fields of a value's models were not set.

They follow the JSON as white space, so other readers get the same value with all its fields.
Marks have the shape of the value: a dict for a record, and a list for the items of a container.
A list of rows is marked by column, which is faster: one digit for each row, and the inner marks.
"""

from __future__ import annotations

import json
import zlib
from typing import Any, Final, get_args

from trio_gossip._api.typed.shapes import are_rows, fields_of, is_excluded, is_flat

_START: Final = b"\t \t\t  \t "
_UNSET: Final = 1
_OMITTED: Final = 2
_TYPED_DICT_KEYS: Final = 100  # a larger dict of like models is marked by position
_TO_SPACE: Final = bytes.maketrans(b"01", b" \t")
_TO_BITS: Final = bytes.maketrans(b" \t", b"01")
_LEAVES: Final = frozenset([str, int, float, bool, type(None)])


def _items(value: Any) -> Any:
    kind = value.__class__
    if issubclass(kind, dict):
        return value.values()
    return value if issubclass(kind, (list, tuple)) else ()


def _is_default(value: object, field: Any) -> bool:
    """Return whether a field has its default, unless that may be the tag of a union's member."""
    is_same = type(value) is type(field.default) and value == field.default
    hint = getattr(field, "annotation", None) or field.type
    return is_same and value not in get_args(hint)


def _column(rows: Any, name: str) -> list[Any]:
    return [
        (row if type(row) is _Object else getattr(row, "__dict__", {})).get(name) for row in rows
    ]


def _mark_rows(rows: Any) -> dict[str, Any]:
    kind = rows[0].__class__
    sets = [row.__pydantic_fields_set__ for row in rows]
    always = sets[0].intersection(*sets)
    found: dict[str, Any] = {}
    for name in fields_of(kind):
        digits = [] if name in always else ["0" if name in each else "1" for each in sets]
        is_skipped = is_flat(kind) or is_excluded(fields_of(kind)[name])
        inner = 0 if is_skipped else find_marks(_column(rows, name), omit=False)
        if digits or inner:
            found[name] = ["".join(digits), inner]
    return found


def _mark_items(value: Any, *, omit: bool) -> Any:
    is_index = value.__class__ is dict and len(value) > _TYPED_DICT_KEYS
    if not omit and are_rows(rows := list(value.values()) if is_index else value):
        return _mark_rows(rows)
    if _LEAVES.issuperset(map(type, items := _items(value))):
        return 0
    found = [find_marks(each, omit=omit) for each in items]
    # By key where possible, since validation reorders a TypedDict.
    is_named = hasattr(value, "keys") and all(type(key) is str for key in value)
    return any(found) and (dict(zip(value, found, strict=True)) if is_named else found)


def find_marks(value: Any, *, omit: bool) -> Any:
    """Return the marks of a value, or 0. With ``omit``, the receiver is to skip the defaults."""
    if not (fields := fields_of(value.__class__)):
        return _mark_items(value, omit=omit) or 0
    found: dict[str, Any]
    found = {}
    given = getattr(value, "__pydantic_fields_set__", None)
    for name, each in getattr(value, "__dict__", {}).items():
        if is_excluded(fields.get(name)):
            continue
        if given is None or name not in given:
            if omit and _is_default(each, fields[name]):
                found[name] = _OMITTED
                continue
            if given is not None:
                found[name] = [_UNSET, find_marks(each, omit=True)] if omit else _UNSET
                continue
        if type(each) not in _LEAVES and (inner := find_marks(each, omit=omit)):
            found[name] = inner
    return found or 0


def attach(data: bytes, marks: Any, *, omit: bool) -> bytes:
    """Append marks to JSON, without a line break, which would split a line-based stream."""
    if not marks:
        return data
    text = json.dumps([int(omit), marks], separators=(",", ":"), check_circular=False)
    packed = zlib.compress(text.encode(), level=1, wbits=-9)
    bits = f"{int.from_bytes(packed):0{8 * len(packed)}b}"
    return data + (_START + bits.encode().translate(_TO_SPACE))


def detach(data: bytes) -> tuple[bytes, Any]:
    """Return the JSON to validate, and its marks. Other white space means nothing."""
    body = data.rstrip(b" \t")
    if not data.startswith(_START, len(body)):
        return data, 0
    bits = data[len(body) + len(_START) :].translate(_TO_BITS)
    packed = int(bits, 2).to_bytes(len(bits) // 8)
    # The limit keeps a small payload from inflating into a large one.
    omit, marks = json.loads(zlib.decompressobj(-15).decompress(packed, 16 * len(data) + 65536))
    if omit:
        apply_marks(tree := json.loads(body), marks)
        body = json.dumps(tree).encode()
    return body, marks


class _Object(dict[str, Any]):
    """A JSON object that takes marks as a model does."""

    def __init__(self, fields: dict[str, Any]) -> None:
        super().__init__(fields)
        self.__pydantic_fields_set__ = set(fields)


def without_unset(body: bytes, marks: Any) -> bytes:
    """Return JSON with only the fields that were set."""
    objects: list[_Object] = []

    def collect(fields: dict[str, Any]) -> _Object:
        objects.append(_Object(fields))
        return objects[-1]

    apply_marks(tree := json.loads(body, object_hook=collect), marks)
    for each in objects:
        for name in each.keys() - each.__pydantic_fields_set__:
            del each[name]
    return json.dumps(tree).encode()


def _unset_in_rows(rows: Any, name: str, digits: str, inner: Any) -> None:
    if inner:
        apply_marks(_column(_items(rows), name), inner)
    for row, digit in zip(_items(rows), digits, strict=False):
        if digit == "1" and (given := getattr(row, "__pydantic_fields_set__", None)):
            given.discard(name)


def apply_marks(value: Any, marks: Any) -> None:
    """Unset the marked fields of models, and remove the omitted ones from parsed JSON."""
    if marks.__class__ is list:
        for each, inner in zip(_items(value), marks, strict=False):
            if inner:
                apply_marks(each, inner)
        return
    is_dict = issubclass(value.__class__, dict)
    parts: Any = value if is_dict else getattr(value, "__dict__", {})
    given = getattr(value, "__pydantic_fields_set__", None)
    for name, mark in marks.items():
        if mark.__class__ is list and mark[0].__class__ is str:
            _unset_in_rows(value, name, *mark)
            continue
        inner = mark
        if mark == _UNSET or (mark.__class__ is list and mark[0] == _UNSET):
            inner = mark != _UNSET and mark[1]
            if given:
                given.discard(name)
        if inner == _OMITTED:
            if is_dict:
                parts.pop(name, None)
        elif inner:  # the JSON of a RootModel is that of its one field
            apply_marks(parts.get(name, value if name == "root" else None), inner)
