"""The comparison of a value with what its receiver will read from its JSON.

JSON does not say which member of a union was written, and has no infinity. pydantic hides secrets,
skips some fields when it reads, and runs validators again. Other differences, as between a subclass
and its declared base, follow from the declared type and are accepted.
"""

from __future__ import annotations

import dataclasses
import inspect
import math
from collections import Counter, deque
from contextlib import suppress
from functools import lru_cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NamedTuple,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

import attrs

HIDDEN_SECRET: Final = b'"**********"'

_DRIFT: Final = "it changes each time that it is read; a validator or hook must keep its own result"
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
        origin = get_origin(each)
        inner = list(get_args(each))
        if origin is Literal:
            inner = [value.__class__ for value in inner]
        elif origin is Annotated:
            inner = inner[:1]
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
    found = {part for each in choices for part in _nested(each) if isinstance(part, type)}
    # A validator may turn text into a list on purpose, but hardly one record into another.
    notes = ((each, get_args(each)[1:]) for each in _nested(kind) if get_origin(each) is Annotated)
    validated = [each for each, more in notes if any(hasattr(note, "func") for note in more)]
    converted = [part for each in validated for part in _nested(each) if not is_record(part)]
    return frozenset(each for each in found if each not in converted)


class _Field(NamedTuple):
    """A field of a record, with the classes of its unions.

    It is ``skipped`` if pydantic may read it under another name than it writes, or not at all.
    """

    name: str
    choices: frozenset[type]
    is_generic: bool
    is_skipped: bool


@lru_cache(maxsize=1024)
def _fields(kind: Any) -> list[_Field]:
    hints = _hints(kind) if is_record(kind) else {}
    skipped: set[str] = set()
    if dataclasses.is_dataclass(kind):
        skipped = {each.name for each in dataclasses.fields(kind) if not each.init}
    elif hints and hasattr(kind, "model_fields"):
        aliases = {name: each.validation_alias for name, each in kind.model_fields.items()}
        has_init = getattr(kind, "__pydantic_custom_init__", False)
        skipped = {
            name
            for name, alias in aliases.items()
            if alias not in (None, name) and (has_init or alias in [*aliases])
        }
    return [
        _Field(name, union_classes(hint), TypeVar in map(type, _nested(hint)), name in skipped)
        for name, hint in hints.items()
    ]


def is_equal(one: object, other: object) -> bool | None:
    """Return whether two values are equal, or None if their classes cannot tell."""
    try:
        return bool(one == other)
    except Exception:  # an array has no truth value, and a user's method may raise anything
        return None


def find_change(sent: Any, read: Any, choices: frozenset[type], data: bytes, *, exact: bool) -> str:
    """Describe a part of a value that would arrive as something else, or return an empty text.

    Args:
        sent: The value.
        read: What its JSON decodes to.
        choices: The :func:`union_classes` of its declared type.
        data: The whole payload.
        exact: Whether ``sent`` has been validated, so that reading must not normalize it further.
    """
    if sent is read:
        return ""
    was = sent.__class__
    now = read.__class__
    if change := _find_loss(sent, read, choices, data):
        return change
    for name, own, is_generic, is_skipped in _fields(now):
        one = _get_field(sent, name)
        other = _get_field(read, name)
        change = find_change(one, other, own | choices if is_generic else own, data, exact=exact)
        if not change and is_skipped and find_change(one, other, own, data, exact=True):
            change = "it would not be read back, because of its alias or of init=False"
        if change and (name == "root" or f'"{name}":'.encode() in data):  # or else it is excluded
            return f"{name}: {change}"
    if (pairs := _pairs(sent, read)) is not None:
        changes = (find_change(*pair, choices, data, exact=exact) for pair in pairs)
        change = next(filter(None, changes), "")
        return change or (_DRIFT if exact and len(sent) != len(read) else "")
    is_value = not _fields(now) and was.__eq__ is not object.__eq__ and is_equal(sent, sent)
    is_comparable = (is_value or sent is None) and (now is not str or was in _PLAIN)  # or it is Any
    return _DRIFT if exact and is_comparable and is_equal(sent, read) is False else ""


def _find_loss(sent: Any, read: Any, choices: frozenset[type], data: bytes) -> str:
    """Describe what JSON cannot say about a value, without looking at its parts."""
    was = sent.__class__
    now = read.__class__
    if read is None and isinstance(sent, float) and not math.isfinite(sent):
        return f"{sent} would arrive as None"
    if hasattr(was, "get_secret_value") and HIDDEN_SECRET in data and not is_equal(sent, read):
        return "a secret would arrive as asterisks"
    is_parsed = was is str and now in _PLAIN  # only a validator turns text into a number
    if was is now or is_parsed or (was in _SEQUENCES and now in _SEQUENCES):
        return ""
    meant = next((each for each in was.__mro__ if each in choices), now)
    if meant is now or now not in choices or (now in _PLAIN and is_equal(sent, read)):
        return ""
    advice = "; give these classes a Literal discriminator field" if is_record(now) else ""
    return f"{was.__name__} would arrive as {now.__name__}, which is in the same union{advice}"


def _get_field(record: object, name: str) -> Any:
    """Return a field's value, without the warning that pydantic gives for a deprecated one."""
    stored: dict[str, Any] = getattr(record, "__dict__", {})
    return stored[name] if name in stored else getattr(record, name, None)


def _pairs(sent: Any, read: Any) -> list[tuple[Any, Any]] | None:
    """Pair the items of a container with what they have become. Return None for other values."""
    was = sent.__class__
    now = read.__class__
    if issubclass(was, _SEQUENCES) and issubclass(now, _SEQUENCES):
        is_plain = all(each.__class__ in _PLAIN for each in (*sent, *read))
        if len(sent) != len(read) or (is_plain and Counter(sent) == Counter(read)):
            return []  # a validator may filter or reorder them
        return list(zip(sent, read, strict=True))
    pairs: list[tuple[Any, Any]] = []
    if issubclass(was, dict) and issubclass(now, dict):
        pairs = [(value, read[key]) for key, value in sent.items() if key in read]
    elif not (issubclass(was, _SETS) and issubclass(now, _SETS)):
        return None
    # Keys and a set's items have no position. One has changed if its class is not among the new.
    new = {each.__class__: each for each in read if each not in sent}
    gone = (each for each in sent if each not in read and each.__class__ not in new)
    return pairs + [(each, other) for each in gone for other in new.values()]
