"""The short way to write the values of a plain type, which most declarations have.

A type is *plain* if it consists of JSON's own types, at most with one model around them, and has no
validator or serializer. Then a value has no secret, union or inner model to look for.
"""

from __future__ import annotations

from typing import Any, Final

from trio_gossip._api.typed.shapes import MODEL_CONTENT, is_table, is_validator, schema_nodes
from trio_gossip._api.typed.unset import encode_unset

_JSON_TYPES: Final = frozenset(
    ["str", "int", "float", "bool", "none", "literal", "nullable", "list", "dict"]
)
_FIELD_TYPES: Final = frozenset(["model-fields", "model-field", "default"])


def is_plain(schema: dict[str, Any]) -> bool:
    """Return whether a pydantic core schema is that of a plain type."""
    if schema["type"] == "model":
        if not _is_ordinary_model(schema):
            return False
        schema = schema["schema"]
    return all(node["type"] in _JSON_TYPES | _FIELD_TYPES for node, _ in schema_nodes(schema))


def _is_ordinary_model(schema: dict[str, Any]) -> bool:
    """Return whether a model leaves it to pydantic to make, write and compare its values."""
    import pydantic

    model = schema["cls"]
    if is_validator(schema) or "serialization" in schema:
        return False
    # pydantic does not validate a SQLModel table, and extra fields may hold anything.
    if is_table(model) or model.model_config.get("extra") == "allow":
        return False
    return model.__eq__ is pydantic.BaseModel.__eq__


class PlainWriter:
    """The writer of one plain type. It refuses nothing, and leaves any doubt to ``Codec``."""

    def __init__(self, adapter: Any, *, may_have_unset: bool) -> None:
        self._is_model = adapter.core_schema["type"] == "model"
        self._may_have_unset = may_have_unset
        self._write = adapter.serializer.to_json
        self._read = adapter.validator.validate_json

    def try_dump(self, value: object) -> bytes | None:
        """Return the payload of a value that arrives exactly as it is, and None for any other."""
        # Even a plain value must be read back. It may be NaN, which is written as null, or an
        # assignment may have broken a field's constraint.
        try:
            data: bytes = self._write(value, by_alias=False, round_trip=True, warnings="error")
            read = self._read(data, by_alias=True, by_name=True)
            if not self._is_model:
                return data if value == read else None
            if MODEL_CONTENT(value) != MODEL_CONTENT(read):  # a model's own == is slow
                return None
        except Exception:  # `Codec` mends or explains it
            return None
        return data + encode_unset(value) if self._may_have_unset else data
