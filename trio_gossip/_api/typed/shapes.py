"""What a class or a list is made of, which decides how much of a value needs a closer look."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from operator import attrgetter, eq
from typing import Any, Final

from trio_gossip._api.typed.round_trip import is_equal

_VALIDATORS: Final = ("function-before", "function-after", "function-wrap")
_CONTENT: Final = attrgetter("__class__", "__dict__", "__pydantic_extra__")


@lru_cache(maxsize=1024)
def fields_of(kind: Any) -> dict[str, Any]:
    """Return the fields of a model or dataclass by name, and none for another class."""
    if dataclasses.is_dataclass(kind):
        return {each.name: each for each in dataclasses.fields(kind)}
    return getattr(kind, "model_fields", {})


def is_excluded(field: Any) -> bool:
    """Return whether a field is not sent. It may refer back to its parent."""
    return field is None or bool(getattr(field, "exclude", False))


def is_table(kind: object) -> bool:
    """Return whether a class is a SQLModel table."""
    return bool(getattr(kind, "model_config", {}).get("table"))


def schema_types(schema: object) -> list[str]:
    """Return the types in a pydantic core schema, with ``table`` for a table's class.

    ``movable`` stands for a container that passes through a validator function.
    """
    found: list[str] = []
    pending: list[tuple[Any, bool]] = [(schema, False)]
    for part, is_validated in pending:
        if part.__class__ is dict:
            found += ["table"] if is_table(part.get("cls")) else []
            if isinstance(name := part.get("type"), str):
                found.append(name)
            found += ["movable"] if is_validated and name in ("list", "tuple", "dict") else []
            inner = [part.get("schema")] if name == "default" else part.values()
            pending += [(each, is_validated or name in _VALIDATORS) for each in inner]
        elif part.__class__ in (list, tuple):
            pending += [(each, is_validated) for each in part]
    return found


@lru_cache(maxsize=1024)
def is_flat(kind: Any) -> bool:
    """Return whether a model cannot contain other records."""
    types = schema_types(getattr(kind, "__pydantic_core_schema__", None))
    return [each for each in types if each in ("model", "dataclass", "definition-ref", "any")] == [
        "model"
    ]


def needs_conversion(value: Any, records: tuple[type, ...]) -> bool:
    """Return whether a value holds an iterator, or an object that is none of the given records.

    Encoding would use up the first, and miss the properties and lazy columns of the second.
    """
    kind = value.__class__
    if issubclass(kind, (dict, list, tuple)):
        items = value.values() if issubclass(kind, dict) else value
        is_plain = {*records, str, int, float}.issuperset(map(type, items))
        return not is_plain and any(needs_conversion(each, records) for each in items)
    is_object = hasattr(value, "__dict__") or issubclass(kind, Iterator)
    return is_object and not issubclass(kind, records)


def are_rows(value: Any) -> bool:
    """Return whether a value is a list of models of one class."""
    is_list = value.__class__ is list and bool(value)
    return (
        is_list and hasattr(value[0], "__pydantic_fields_set__") and len(set(map(type, value))) == 1
    )


def is_unchanged(sent: Any, read: Any) -> bool:
    """Compare two values. Rows are compared in bulk, since a model's ``==`` is slow."""
    with suppress(Exception):  # the value's own == decides
        if sent.__class__ is dict and list(sent) == list(read):
            return is_unchanged(list(sent.values()), list(read.values()))
        if (
            are_rows(sent)
            and len(sent) == len(read)
            and all(map(eq, map(_CONTENT, sent), map(_CONTENT, read)))
        ):
            return True
        if sent.__class__ is read.__class__ and getattr(sent, "__pydantic_extra__", 0) is None:
            one = _CONTENT(sent)[1]
            other = _CONTENT(read)[1]
            if any(map(are_rows, one.values())):
                return all(is_unchanged(one[name], each) for name, each in other.items())
    return bool(is_equal(sent, read))
