"""Leaves, the parts of a value without parts: whether two are equal, and JSON can carry one."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from enum import Enum
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from trio_gossip._api.typed.shapes import is_equal

if TYPE_CHECKING:
    from trio_gossip._api.typed.places import Place


def is_same(sent: Any, read: Any) -> bool:
    """Return whether two leaves are equal, or of one class that cannot tell."""
    with suppress(TypeError, OverflowError):
        if isinstance(sent, datetime):  # == is false across zones in an hour that occurs twice
            return not sent - read
        if isinstance(sent, int) and isinstance(read, float):
            return float(sent) == read
    if is_equal(sent, read):
        return True
    if sent.__class__ is not read.__class__ or isinstance(sent, Enum):
        return False
    # Such as an object that equals only itself, NaN or an array.
    return sent.__class__.__eq__ is object.__eq__ or not is_equal(sent, sent)


def is_secret(leaf: object) -> bool:
    """Return whether a leaf is one of pydantic's secrets."""
    return hasattr(leaf, "get_secret_value")


def find_lossy_form(sent: Any, read: Any, place: Place) -> bytes | None:
    """Return a leaf's JSON if the leaf can be made again neither from that nor from ``read``.

    That is ``null`` for infinity, and asterisks for a secret. The form is empty for text that JSON
    cannot hold at all.
    """
    serializer, validator = _tools_for(sent.__class__, place)
    try:
        form: bytes = serializer.to_json(sent)
    except ValueError:  # msgspec or a serializer has written it, unless it is broken text
        return b"" if isinstance(sent, str) else None
    if validator is None:  # only the program's own validator knows how to make it
        return form if is_secret(sent) else None
    for validate, source in ((validator.validate_json, form), (validator.validate_python, read)):
        with suppress(Exception):  # a class may refuse its own JSON in any way
            if is_same(sent, validate(source)):
                return None
    return form


@lru_cache(maxsize=1024)
def _tools_for(kind: Any, place: Place) -> tuple[Any, Any]:
    """Return pydantic's own writer and reader for a class. The reader is None if it has none."""
    from pydantic import TypeAdapter
    from pydantic_core import SchemaSerializer, SchemaValidator

    settings: Any = {name: value for name, value in place.config.items() if "_json_" in name}
    settings["allow_inf_nan"] = True
    serializer = SchemaSerializer({"type": "any"}, settings)
    try:
        return serializer, SchemaValidator(TypeAdapter(kind).core_schema, settings)
    except Exception:  # a class may make its own schema, and raise anything
        return serializer, None
