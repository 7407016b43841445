"""Conversion between typed values and JSON, which pydantic does, or msgspec for attrs classes.

The declared type alone decides which classes are created. A payload never names one.
"""

from __future__ import annotations

import inspect
import re
from contextlib import suppress
from types import MemberDescriptorType
from typing import TYPE_CHECKING, Any, Final, get_type_hints

import attrs

from trio_gossip._api.typed.round_trip import find_change, is_model, is_record, union_classes
from trio_gossip._util.json_values import dump_json, load_json
from trio_gossip._util.text import in_one_line

if TYPE_CHECKING:
    from collections.abc import Callable

PROBLEMS_NAMED: Final = 5
"""Maximum number of fields that an error names for one payload. The others are only counted."""

_PROBLEM_CHARACTERS: Final = 300
_HIDDEN_SECRET: Final = b'"**********"'
_OS_FIELDS: Final = ("errno", "strerror", "filename", "filename2")


class Codec:
    """The JSON form of one type.

    Args:
        kind: The type.
        what: The subject of error messages, such as ``"the request of the call 'move'"``.

    Raises:
        TypeError: JSON cannot represent the type.
    """

    def __init__(self, kind: Any, what: str) -> None:
        self.what = what
        self._class: Any = _without_parameters(kind) if is_record(kind) else object
        self._has_secrets = self._has_unions = False  # msgspec accepts no ambiguous union
        self._has_floats = True
        if isinstance(kind, str):
            raise TypeError(f"{what} needs the type itself, not its name {kind!r}")
        try:
            self._dump, self._load = self._with_pydantic(kind) or _with_msgspec(kind)
        except ModuleNotFoundError as error:
            text = f'a declaration needs {error.name}: install it, or the extra "types"'
            raise ModuleNotFoundError(text, name=error.name) from None
        except (TypeError, NameError) as error:
            raise TypeError(f"{what} cannot have the type {kind!r}: {error}") from None
        self._choices = union_classes(kind)

    def _with_pydantic(self, kind: Any) -> _Functions | None:
        import pydantic

        try:
            adapter: pydantic.TypeAdapter[Any] = pydantic.TypeAdapter(kind)
        except pydantic.PydanticSchemaGenerationError:
            return None
        except pydantic.PydanticUserError as error:
            raise TypeError(error.message) from None
        schema = repr(adapter.core_schema)
        self._has_secrets, self._has_floats = "_SecretField" in schema, "'float'" in schema
        self._has_unions = "'union'" in schema

        # Names, not aliases, are written: only those are certain to be read back.
        def dump(value: object) -> bytes:
            return adapter.serializer.to_json(
                value, by_alias=False, round_trip=True, warnings="error"
            )

        def load(data: bytes) -> Any:
            return adapter.validator.validate_json(data, by_alias=True, by_name=True)

        return dump, load

    def dump(self, value: object) -> bytes:
        """Encode a value. Raise TypeError if it is not of this type, or would not arrive as it."""
        if not isinstance(value, self._class):
            expected, found = self._class.__name__, type(value).__name__
            raise TypeError(f"{self.what} must be {expected}, not {found}")
        try:
            data = self._dump(value)
            is_hidden = self._has_secrets and _HIDDEN_SECRET in data
            read = None if is_hidden else self._load(data)
        except Exception as error:
            raise TypeError(f"{self.what} does not fit its type: {_describe(error)}") from None
        if is_hidden:
            raise TypeError(f"{self.what} has a secret field, which would arrive as asterisks")
        may_change = self._has_unions or (self._has_floats and b"null" in data)
        if may_change and (change := find_change(value, read, self._choices, data)):
            raise TypeError(f"{self.what} cannot be sent: {change}")
        return data

    def load(self, data: bytes, what: str = "") -> Any:
        """Decode a payload; an empty one is ``null``. Raise ValueError if it does not fit."""
        try:
            return self._load(data or b"null")
        except Exception as error:  # a validator may raise anything
            raise ValueError(f"{what or self.what} does not fit: {_describe(error)}") from None


if TYPE_CHECKING:
    _Functions = tuple[Callable[[object], bytes], Callable[[bytes], Any]]


def _without_parameters(kind: Any) -> Any:
    """Return ``Page`` for the pydantic model ``Page[int]``, and any other class as it is."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def _with_msgspec(kind: Any) -> _Functions:
    """Return the functions for a type that pydantic does not know. It may contain models."""
    import msgspec
    import msgspec.inspect

    models: dict[object, Codec] = {}
    pending: list[Any] = [msgspec.inspect.type_info(kind)]
    seen: set[int] = set()
    while pending:  # msgspec itself rejects an unknown class only when a value arrives
        part = pending.pop()
        if isinstance(part, msgspec.inspect.CustomType):
            if not is_model(part.cls):
                raise TypeError(f"{part.cls.__name__} is no model, dataclass or attrs class")
            for each in {part.cls, _without_parameters(part.cls)}:
                models[each] = Codec(each, each.__name__)
        elif type(part) is tuple:
            pending += part
        elif isinstance(part, msgspec.Struct) and id(part) not in seen:
            seen.add(id(part))
            if isinstance(part, msgspec.inspect.DataclassType):
                _check_public(part.cls)
            pending += msgspec.structs.astuple(part)

    def dump_model(value: object) -> object:
        codec = next((models[each] for each in type(value).__mro__ if each in models), None)
        if codec is None:
            raise TypeError(f"{type(value).__name__} is not part of the type")
        return msgspec.Raw(codec.dump(value))

    def load_model(model: type, value: object) -> object:
        return models[model].load(msgspec.json.encode(value))

    encoder = msgspec.json.Encoder(enc_hook=dump_model)
    return encoder.encode, msgspec.json.Decoder(kind, dec_hook=load_model).decode


def _check_public(kind: type) -> None:
    """Raise TypeError if an attrs class needs a private field, which msgspec does not write."""
    for field in attrs.fields(kind) if attrs.has(kind) else ():
        if field.name.startswith("_") and (field.init or field.default is attrs.NOTHING):
            raise TypeError(f"{kind.__name__}.{field.name} is private, and would not be sent")


def _describe(error: Exception) -> str:
    """Name the fields that do not fit, without their values, which may be private."""
    list_errors: Any = getattr(error, "errors", None)
    if not callable(list_errors):
        text = re.sub(r"(, )?input_value=.*(?=, input_type=)", "", str(error))
        return in_one_line(" ".join(text.split())[:_PROBLEM_CHARACTERS])
    found: Any = list_errors()
    problems = [
        ": ".join(filter(None, [".".join(map(str, each["loc"])), each["msg"]]))
        for each in found[:PROBLEMS_NAMED]
    ]
    more = [f"and {len(found) - len(problems)} more"] if len(found) > len(problems) else []
    return in_one_line("; ".join(each[:_PROBLEM_CHARACTERS] for each in problems + more))


class ErrorCodec:
    """The JSON form of an exception class: its ``args``, and its fields or attributes."""

    def __init__(self, kind: type[Exception], what: str) -> None:
        self.kind = kind
        self._what = what
        self._any = Codec(Any, what)
        self._record = Codec(kind, what) if is_record(kind) else None
        self._attributes: dict[str, Codec] = {}
        self._defaults: dict[str, object] = {}
        self._os_fields = _OS_FIELDS if issubclass(kind, OSError) else ()
        self._slots = [
            name
            for base in kind.__mro__
            for name, each in vars(base).items()
            if "__slots__" in vars(base) and isinstance(each, MemberDescriptorType)
        ]
        kind.__new__(kind)  # raises TypeError if the class cannot be made without its arguments
        if self._record is None:
            for base in reversed(kind.__mro__):
                self._inspect(base)

    def _inspect(self, kind: Any) -> None:
        """Find the types and defaults of a plain class's attributes in its annotations."""
        for name, each in inspect.signature(kind.__init__).parameters.items():
            is_free = name in self._slots or not hasattr(self.kind, name)
            if each.default is not each.empty and (is_free or kind is self.kind):
                self._defaults[name] = each.default
        for annotated in (kind.__init__, kind):
            with suppress(NameError, TypeError):  # an attribute without a type arrives as JSON
                for name, hint in get_type_hints(annotated).items():
                    default = self._defaults.get(name, getattr(kind, name, ...))
                    is_optional = default is None or name in self._os_fields
                    with suppress(TypeError):
                        what = f"{name} in {self._what}"
                        self._attributes[name] = Codec(hint | None if is_optional else hint, what)

    def dump(self, error: Exception) -> bytes:
        """Encode an error. Raise TypeError if JSON cannot represent one of its fields."""
        if self._record is not None:
            fields = load_json(self._record.dump(error))
        else:
            slots = {name: getattr(error, name) for name in self._slots if hasattr(error, name)}
            found = ((k, v) for k, v in (vars(error) | slots).items() if self._travels(k))
            fields = {k: load_json(self._attributes.get(k, self._any).dump(v)) for k, v in found}
            fields |= {name: self._dump_arg(getattr(error, name)) for name in self._os_fields}
        return dump_json({"args": [self._dump_arg(each) for each in error.args], "fields": fields})

    def _dump_arg(self, value: object) -> object:
        try:
            return load_json(self._any.dump(value))
        except TypeError:
            return str(value)

    def _travels(self, name: str) -> bool:
        """Return whether an attribute is data. A peer must not replace a method."""
        return not (name.startswith("__") or callable(getattr(self.kind, name, None)))

    def load(self, data: bytes) -> Exception:
        """Decode an error, without calling a plain class. Raise ValueError if it does not fit."""
        match load_json(data):
            case {"args": list(), "fields": dict()} as found:  # pyright: ignore[reportUnknownVariableType]
                parts: dict[str, Any] = found  # pyright: ignore[reportUnknownVariableType]
            case _:
                raise ValueError(f"{self._what} is malformed")
        error: Exception
        if self._record is not None:
            error = self._record.load(dump_json(parts["fields"]))
        else:
            error = self.kind.__new__(self.kind)
            values = dict(self._defaults)
            for name in filter(self._travels, parts["fields"]):
                codec = self._attributes.get(name, self._any)
                values[name] = codec.load(dump_json(parts["fields"][name]))
            for name, value in values.items():
                if name not in self._slots and name not in self._os_fields:
                    vars(error)[name] = value
                elif value is not None or name in self._slots:  # OSError would print a None
                    object.__setattr__(error, name, value)
        BaseException.__init__(error, *parts["args"])
        return error
