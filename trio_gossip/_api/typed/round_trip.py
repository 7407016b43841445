"""The comparison of a value with what its receiver will read from its JSON.

JSON does not say which member of a union was written, and has no infinity. Other differences, as
between a subclass and its declared base, follow from the declared type and are accepted.
"""

from __future__ import annotations

import dataclasses
import inspect
import math
from collections import deque
from contextlib import suppress
from functools import lru_cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

import attrs

_PLAIN: Final = (str, int, float, bool, NoneType)
_SEQUENCES: Final = (list, tuple, deque)
_SETS: Final = (set, frozenset)


def is_record(kind: Any) -> bool:
    """Return whether a type is a dataclass, an attrs class or a pydantic model."""
    tests = dataclasses.is_dataclass, attrs.has, is_model
    return inspect.isclass(kind) and any(test(kind) for test in tests)


def is_model(kind: object) -> bool:
    """Return whether pydantic has made a class."""
    return hasattr(kind, "__pydantic_validator__")


def _hints(kind: Any) -> dict[str, Any]:
    if hasattr(kind, "model_fields"):
        return {name: field.annotation for name, field in kind.model_fields.items()}
    with suppress(NameError, TypeError):
        return get_type_hints(kind, include_extras=True)
    return {}


def _nested(kind: Any) -> list[Any]:
    """Return a type and all the types in it, except those of a record's fields."""
    found = [kind]
    for each in found:
        origin, inner = get_origin(each), list(get_args(each))
        if origin is Literal:
            inner = [value.__class__ for value in inner]
        elif origin is Annotated:  # a validator's function may change the class on purpose
            inner = [] if any(hasattr(note, "func") for note in inner[1:]) else inner[:1]
        elif origin is not None:
            inner.append(origin)
        elif hasattr(each, "__total__") or hasattr(each, "_fields"):  # TypedDict, NamedTuple
            inner = list(_hints(each).values())
        else:  # a type alias or a NewType
            inner = [getattr(each, "__value__", None), getattr(each, "__supertype__", None)]
        found += [part for part in inner if part not in found]
    return found


def union_classes(kind: Any) -> frozenset[type]:
    """Return the classes in the unions of a type, in which None does not count as a choice."""
    unions = (each for each in _nested(kind) if get_origin(each) in (Union, UnionType))
    choices = (each for each in unions if sum(arg is not NoneType for arg in get_args(each)) > 1)
    return frozenset(part for each in choices for part in _nested(each) if isinstance(part, type))


@lru_cache(maxsize=1024)
def _fields(kind: type) -> list[tuple[str, frozenset[type], bool]]:
    """Return each field of a record: its name, its unions' classes, and whether it is generic."""
    return [
        (name, union_classes(hint), any(isinstance(each, TypeVar) for each in _nested(hint)))
        for name, hint in (_hints(kind) if is_record(kind) else {}).items()
    ]


def find_change(sent: Any, read: Any, choices: frozenset[type], data: bytes) -> str:
    """Describe a part of a value that would arrive as something else, or return an empty text.

    Args:
        sent: The value.
        read: What its JSON decodes to.
        choices: The :func:`union_classes` of its declared type.
        data: The whole payload.
    """
    was, now = sent.__class__, read.__class__
    if read is None and isinstance(sent, float) and not math.isfinite(sent):
        return f"{sent} would arrive as None"
    if (was in _PLAIN or now in _PLAIN) and sent == read:
        return ""
    if was is not now and not (was in _SEQUENCES and now in _SEQUENCES):
        meant = next((each for each in was.__mro__ if each in choices), now)
        if meant is not now and now in choices:
            advice = "tell the members of the union apart with a Literal discriminator field"
            return f"{was.__name__} would arrive as {now.__name__}; {advice}"
    if not (fields := _fields(now)):
        changes = (find_change(*pair, choices, data) for pair in _pairs(sent, read))
        return next(filter(None, changes), "")
    # pydantic warns if a deprecated field is read as an attribute.
    old: dict[str, Any] = getattr(sent, "__dict__", {})
    new: dict[str, Any] = getattr(read, "__dict__", {})
    for name, own, is_generic in fields:
        one = old[name] if name in old else getattr(sent, name, None)
        other = new[name] if name in new else getattr(read, name, None)
        if one is other or (one.__class__ in _PLAIN and one == other):
            continue
        change = find_change(one, other, own | choices if is_generic else own, data)
        if change and (name == "root" or f'"{name}":'.encode() in data):  # or else it is excluded
            return f"{name}: {change}"
    return ""


def _pairs(sent: Any, read: Any) -> list[tuple[Any, Any]]:
    """Pair the items of a container with what they have become."""
    was, now = sent.__class__, read.__class__
    if issubclass(was, _SEQUENCES) and issubclass(now, _SEQUENCES):
        return list(zip(sent, read, strict=True)) if len(sent) == len(read) else []
    pairs: list[tuple[Any, Any]] = []
    if issubclass(was, dict) and issubclass(now, dict):
        pairs = [(value, read[key]) for key, value in sent.items() if key in read]
    elif not (issubclass(was, _SETS) and issubclass(now, _SETS)):
        return []
    # Keys and a set's items have no position. One has changed if its class is not among the new.
    new = {each.__class__: each for each in read if each not in sent}
    gone = (each for each in sent if each not in read and each.__class__ not in new)
    return pairs + [(each, other) for each in gone for other in new.values()]
