"""msgspec's description of a type, in the form of the pydantic schemas that ``Place`` reads.

msgspec writes a value without looking at its declared type. So each node has one key that
pydantic's lack: ``instances``, the classes of the values that are rightly typed there.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from types import NoneType
from typing import Any, Final, get_origin
from uuid import UUID

from trio_gossip._api.typed.shapes import without_parameters

_BINARY: Final = (bytes, bytearray, memoryview)
_COLLECTIONS: Final = (list, tuple, set, frozenset)

_INSTANCES: Final[dict[str, tuple[type, ...]]] = {
    "NoneType": (NoneType,),
    "BoolType": (bool,),
    "IntType": (int,),
    "FloatType": (float, int),
    "DecimalType": (Decimal,),
    "StrType": (str,),
    "BytesType": _BINARY,
    "ByteArrayType": _BINARY,
    "MemoryViewType": _BINARY,
    "DateTimeType": (datetime,),
    "DateType": (date,),
    "TimeType": (time,),
    "TimeDeltaType": (timedelta,),
    "UUIDType": (UUID,),
    "ListType": _COLLECTIONS,
    "SetType": _COLLECTIONS,
    "FrozenSetType": _COLLECTIONS,
    "TupleType": _COLLECTIONS,
    "VarTupleType": _COLLECTIONS,
    "NamedTupleType": _COLLECTIONS,
    "DictType": (Mapping,),
    "TypedDictType": (Mapping,),
}
"""The classes for each kind of description that does not name its own."""

_PARTS: Final = {"item_type": "items", "key_type": "keys", "value_type": "values"}


def to_schema(description: Any, made: dict[int, dict[str, Any]]) -> dict[str, Any]:
    """Translate a description. ``made`` has the nodes so far, since a type may contain itself."""
    from msgspec import inspect

    if id(description) in made:
        return made[id(description)]
    if isinstance(description, inspect.Metadata):
        return to_schema(description.type, made)
    members = getattr(description, "types", ())
    if any(isinstance(member, inspect.AnyType) for member in (description, *members)):
        return {"type": "any"}
    if isinstance(description, inspect.CustomType):  # a model, whose fields have their own check
        return {"type": "any", "instances": (without_parameters(description.cls),)}

    # Not even a union needs another type: msgspec allows none whose members look alike in JSON.
    node: dict[str, Any] = {"type": "model-fields", "instances": _instances_of(description)}
    made[id(description)] = node
    node["choices"] = [to_schema(member, made) for member in members]
    for attribute, part in _PARTS.items():
        if hasattr(description, attribute):
            node[f"{part}_schema"] = to_schema(getattr(description, attribute), made)

    fields = {field.name: field.type for field in getattr(description, "fields", ())}
    if isinstance(description, inspect.TupleType):
        fields = dict(enumerate(description.item_types))
    elif isinstance(description, inspect.NamedTupleType):
        fields = dict(enumerate(fields.values()))
    elif isinstance(description, (inspect.StructType, inspect.DataclassType)):
        (kind,) = node["instances"]
        node["cls"] = kind
        node["post_init"] = hasattr(kind, "__post_init__") or hasattr(kind, "__attrs_post_init__")
    node["fields"] = {name: to_schema(field, made) for name, field in fields.items()}
    return node


def _instances_of(description: Any) -> tuple[type, ...]:
    """Return the classes of a description's values. A union has none of its own."""
    name = description.__class__.__name__
    if name in _INSTANCES:
        return _INSTANCES[name]
    if hasattr(description, "cls"):
        return (get_origin(description.cls) or description.cls,)
    return tuple(value.__class__ for value in getattr(description, "values", ()))  # a Literal
