"""Conversion between typed values and JSON, which pydantic does, or msgspec for attrs classes.

The declared type alone decides which classes are created. A payload never names one.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, get_args, get_origin

import attrs

from trio_gossip._api.typed.deferred import complete
from trio_gossip._api.typed.hints import is_model, is_record, union_classes
from trio_gossip._api.typed.marks import attach, detach
from trio_gossip._api.typed.round_trip import HIDDEN_SECRET, find_change, is_equal
from trio_gossip._api.typed.second_reading import Reshaping, copy_unset, find_reshaping
from trio_gossip._api.typed.shapes import is_unchanged, needs_conversion, schema_types
from trio_gossip._api.typed.unset import apply_marks, find_marks, without_omitted, without_unset
from trio_gossip._util.text import in_one_line

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._api.typed.marks import Marks

PROBLEMS_NAMED: Final = 5
"""Maximum number of fields that an error names for one payload. The others are only counted."""

_PROBLEM_CHARACTERS: Final = 300

_DEFERRED: Final = frozenset(["generator", "table"])
"""The types of a schema whose values pydantic leaves unvalidated; see ``deferred.py``."""


class Codec:
    """The JSON form of one type.

    Args:
        kind: The type.
        what: The subject of error messages, such as ``"the request of the call 'move'"``.

    Attributes:
        library: The calls to pydantic or msgspec for the type.
        dump_unchecked: Encodes a value without reading it back. It may raise anything.

    Raises:
        TypeError: JSON cannot represent the type.
    """

    def __init__(self, kind: Any, what: str) -> None:
        self.what = what
        self._class: Any = _without_parameters(kind) if is_record(kind) else object
        if isinstance(kind, str):
            raise TypeError(f"{what} needs the type itself, not its name {kind!r}")
        try:
            self._pydantic = _with_pydantic(kind)
            library = self._pydantic or _Msgspec(kind)
        except ModuleNotFoundError as error:
            text = f'a declaration needs {error.name}: install it, or the extra "types"'
            raise ModuleNotFoundError(text, name=error.name) from None
        except (TypeError, NameError, NotImplementedError) as error:
            # msgspec raises the last for attrs features that it lacks, such as ``takes_self``.
            raise TypeError(f"{what} cannot have the type {kind!r}: {error}") from None
        self.library: _Pydantic | _Msgspec = library
        self.dump_unchecked: Callable[[object], bytes] = library.dump
        self._load_json: Callable[[bytes], Any] = library.load
        self._choices = union_classes(kind)
        self._records = _outer_records(kind)

    def dump_result(self, value: object) -> bytes:
        """Encode what a handler returns, which may be a dict or an ORM's row for a model."""
        # Validators expect input, and may refuse or change a value that is of the type already.
        # So the value is first tried as it is, if pydantic checks types while it writes.
        is_checked = self._pydantic is not None and not self._pydantic.types & _DEFERRED
        if is_checked and not needs_conversion(value, self._records):
            with suppress(TypeError):  # it is of another type, which conversion may mend
                return self.dump(value)
        try:
            converted = self._pydantic.convert(value) if self._pydantic else value
        except Exception as error:
            raise self._misfit(error) from None
        return self.dump(converted)

    def dump(self, value: object) -> bytes:
        """Encode a value. Raise TypeError if it is not of this type, or would not arrive as it.

        The JSON is read back, so that a value which no receiver could read fails at its sender.
        """
        if not isinstance(value, self._class):
            expected = self._class.__name__
            found = type(value).__name__
            raise TypeError(f"{self.what} must be {expected}, not {found}")

        types = self._pydantic.types if self._pydantic else set[str]()
        has_defaults = "default" in types
        marks = None
        try:
            if types & _DEFERRED:
                value = complete(value, validate=False)
            data = self.dump_unchecked(value)
            if self.library.may_have_unset:
                marks = find_marks(value, omit=False)
        except Exception as error:
            raise self._misfit(error) from None

        try:
            read = self._load_json(data)
        except Exception as error:
            if marked := self._omit_defaults(value, data, error):
                return marked
            raise self._misfit(error) from None

        # JSON with a hidden secret gets the closer look whatever == says. The search for one byte
        # comes first because it is faster.
        if is_unchanged(value, read) and not (b"*" in data and HIDDEN_SECRET in data):
            return attach(data, marks, omit=False)

        if has_defaults and (marked := self._omit_defaults(value, data, read)):
            return marked
        # The first reading may normalize the value, if it loses nothing and a second one keeps it.
        change = find_change(value, read, self._choices, data, exact=False)
        if not change:
            change = self._find_drift(read, data)
        if change:
            raise TypeError(f"{self.what} cannot be sent: {change}")
        if not self._pydantic:  # msgspec writes a subclass's further fields, which may be private
            data = self.dump_unchecked(read)
        return attach(data, marks, omit=False)

    def _misfit(self, error: Exception) -> TypeError:
        return TypeError(f"{self.what} does not fit its type: {_describe(error)}")

    def _omit_defaults(self, value: object, data: bytes, outcome: object) -> bytes | None:
        """Return a payload whose receiver skips the defaults, or None if that mends nothing.

        pydantic does not validate a default, so a valid model may hold one that reading would
        refuse or change, as in ``name: str = None``.

        Args:
            value: The value to send.
            data: Its JSON.
            outcome: What reading that JSON has returned or raised.
        """
        if not self._pydantic:
            return None
        with suppress(Exception):  # the caller reports the original problem
            marked = attach(data, find_marks(value, omit=True), omit=True)
            read = self._load(marked)
            if is_equal(read, outcome):  # the defaults make no difference
                return None
            # The same two checks as in `dump`: one reading loses nothing, a second changes nothing.
            encoded_marks = marked[len(data) :]
            read_again = self._load(self.dump_unchecked(read) + encoded_marks)
            if find_change(value, read, self._choices, data, exact=False):
                return None
            if find_change(read, read_again, self._choices, data, exact=True):
                return None
            return marked
        return None

    def _load(self, data: bytes) -> Any:
        """Decode a payload, and apply its marks. This may raise anything."""
        body, marks, omits_defaults = detach(data)
        if marks is None:
            return self._load_json(body)
        if omits_defaults:
            body = without_omitted(body, marks)
        value = self._load_json(body)
        apply_marks(value, marks)
        self._correct_unset(value, body, marks)
        return value

    def _correct_unset(self, value: object, body: bytes, marks: Marks) -> None:
        """Find the unset fields that validation has moved or renamed; see ``second_reading.py``."""
        reshaping = self.library.reshaping
        if not (reshaping.has_sets or reshaping.may_move or reshaping.may_rename):
            return
        # Equal JSON says nothing about a set, to which no marks have been applied.
        if not reshaping.has_sets and self._is_as_sent(value, body):
            return
        # A validator may refuse the sparse value. Then the marks are all that there is to go by.
        with suppress(Exception):
            sparse = self._load_json(without_unset(body, marks, keep=reshaping.needed))
            copy_unset(sparse, value, reshaping)

    def _is_as_sent(self, value: object, body: bytes) -> bool:
        """Return whether a value encodes to the JSON that it was read from."""
        try:
            return body.startswith(self.dump_unchecked(value))
        except Exception:  # a value that is only received need not be fit for sending
            return False

    def _find_drift(self, read: object, data: bytes) -> str:
        """Describe how reading would change a value that has been read and normalized once."""
        try:
            written = self.dump_unchecked(read)
        except Exception:  # a validator has made it another type, which is never read again
            return ""
        try:
            again = read if written == data else self._load(written)
        except Exception as error:
            return f"reading changes it into something invalid: {_describe(error)}"
        return find_change(read, again, self._choices, data, exact=True)

    def load(self, data: bytes, what: str = "") -> Any:
        """Decode a payload; an empty one is ``null``. Raise ValueError if it does not fit."""
        try:
            return self._load(data or b"null")
        except Exception as error:  # a validator may raise anything
            raise ValueError(f"{what or self.what} does not fit: {_describe(error)}") from None


def _without_parameters(kind: Any) -> Any:
    """Return ``Page`` for the pydantic model ``Page[int]``, and any other class as it is."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def _outer_records(kind: Any) -> tuple[type, ...]:
    """Return the records that a type names, without those in their fields."""
    origin = get_origin(kind) or kind
    if is_record(origin):
        return (_without_parameters(origin),)
    return tuple(record for argument in get_args(kind) for record in _outer_records(argument))


def _with_pydantic(kind: Any) -> _Pydantic | None:
    """Return the functions for a type, or None if pydantic does not know it."""
    import pydantic

    try:
        adapter: pydantic.TypeAdapter[Any] = pydantic.TypeAdapter(kind)
    except pydantic.PydanticSchemaGenerationError:
        return None
    except pydantic.PydanticUserError as error:
        raise TypeError(error.message) from None
    return _Pydantic(adapter)


class _Pydantic:
    """The calls to pydantic for one type."""

    def __init__(self, adapter: Any) -> None:
        self._adapter = adapter

    @cached_property
    def types(self) -> set[str]:
        """The types in the schema, which may be incomplete until its first use."""
        return set(schema_types(self.schemas))

    @property
    def schemas(self) -> list[Any]:
        """The type's schema, as the only item."""
        return [dict(self._adapter.core_schema)]

    @cached_property
    def may_have_unset(self) -> bool:
        """Whether a value may have unset fields."""
        return {"model", "default"} <= self.types

    @cached_property
    def reshaping(self) -> Reshaping:
        """What validation may do to the parts of a value."""
        return find_reshaping(self.schemas)

    def convert(self, value: object) -> object:
        """Validate a result, as FastAPI does."""
        # Outside a record, a type such as Base64Str would decode a value that is decoded already.
        may_decode = self.types & {"function-after", "json"}
        if may_decode and not self.types & {"model", "dataclass"}:
            return value
        return self._adapter.validator.validate_python(value, from_attributes=True, by_name=True)

    def dump(self, value: object) -> bytes:
        """Write names, not aliases: a serialization alias would not be read back."""
        write: Callable[..., bytes] = self._adapter.serializer.to_json
        if not self.types & _DEFERRED:
            try:
                return write(value, by_alias=False, round_trip=True, warnings="error")
            except ValueError:
                # Only a default may be of another type than its field. For any other value that
                # does not fit, this raises again.
                write(value, round_trip=True, warnings="error", exclude_defaults=True)
                if "default" not in self.types:
                    raise
        return write(value, by_alias=False, round_trip=True, warnings=False)

    def load(self, data: bytes) -> Any:
        """Validate JSON."""
        validator = self._adapter.validator
        if "generator" in self.types:  # validate_json takes text for an Iterable
            with suppress(ValueError):  # a strict type accepts only JSON
                value = validator.validate_python(json.loads(data), by_alias=True, by_name=True)
                return complete(value, validate=True)
        value = validator.validate_json(data, by_alias=True, by_name=True)
        return complete(value, validate=True) if self.types & _DEFERRED else value


class _Msgspec:
    """The calls to msgspec for a type that pydantic does not know. The type may contain models.

    Attributes:
        dump: Encodes a value.
        load: Decodes and validates JSON.
    """

    def __init__(self, kind: Any) -> None:
        import msgspec
        import msgspec.inspect

        self._description = msgspec.inspect.type_info(kind)
        models = _find_models(self._description)
        self._models = models

        def dump_model(value: object) -> object:
            codec = next((models[base] for base in type(value).__mro__ if base in models), None)
            if codec is None:
                raise TypeError(f"{type(value).__name__} is not part of the type")
            without_marks = codec.dump(value).rstrip()  # they follow the payload as a whole
            return msgspec.Raw(without_marks)

        def load_model(model: type, value: object) -> object:
            return models[model].load(msgspec.json.encode(value))

        self.dump = msgspec.json.Encoder(enc_hook=dump_model).encode
        self.load = msgspec.json.Decoder(kind, dec_hook=load_model).decode

    @property
    def schemas(self) -> list[Any]:
        """The pydantic schemas of the models in the type."""
        return [schema for codec in self._models.values() for schema in codec.library.schemas]

    @cached_property
    def may_have_unset(self) -> bool:
        """Whether a value may have unset fields."""
        return any(codec.library.may_have_unset for codec in self._models.values())

    @cached_property
    def reshaping(self) -> Reshaping:
        """What validation may do to the parts of a value."""
        import msgspec.inspect

        reshaping = find_reshaping(self.schemas)
        sets = (msgspec.inspect.SetType, msgspec.inspect.FrozenSetType)
        for part in _msgspec_parts(self._description):
            if isinstance(part, sets) and _find_models(part.item_type):
                reshaping.has_sets = True
        return reshaping


def _msgspec_parts(description: Any) -> list[Any]:
    """Return all the nodes in msgspec's description of a type."""
    import msgspec

    found: dict[int, Any] = {}
    # The description is a graph of structs and tuples, with cycles if the type is recursive.
    pending: list[Any] = [description]
    while pending:
        part = pending.pop()
        if type(part) is tuple:
            pending += part
        elif isinstance(part, msgspec.Struct) and id(part) not in found:
            found[id(part)] = part
            pending += msgspec.structs.astuple(part)
    return list(found.values())


def _find_models(description: Any) -> dict[object, Codec]:
    """Return a codec for each pydantic model in a type, which msgspec cannot convert itself.

    Args:
        description: msgspec's description of the type.

    Raises:
        TypeError: The type contains a class that cannot be sent. msgspec itself would reject that
            class only when a value arrives.
    """
    import msgspec.inspect

    models: dict[object, Codec] = {}
    for part in _msgspec_parts(description):
        if isinstance(part, msgspec.inspect.CustomType):
            if not is_model(part.cls):
                raise TypeError(f"{part.cls.__name__} is no model, dataclass or attrs class")
            # A value of a generic model may have been made without the parameters.
            for model in {part.cls, _without_parameters(part.cls)}:
                models[model] = Codec(model, model.__name__)
        elif isinstance(part, msgspec.inspect.DataclassType):
            _check_public(part.cls)
    return models


def _check_public(kind: type) -> None:
    """Raise TypeError if an attrs class needs a private field, which msgspec does not write."""
    if not attrs.has(kind):
        return
    for field in attrs.fields(kind):
        is_made_by_instance = not field.init and field.default is not attrs.NOTHING
        if field.name.startswith("_") and not is_made_by_instance:
            raise TypeError(f"{kind.__name__}.{field.name} is private, and would not be sent")


def _describe(error: Exception) -> str:
    """Name the fields that do not fit, without their values, which may be private."""
    list_errors: Any = getattr(error, "errors", None)
    if not callable(list_errors):  # only pydantic's ValidationError lists its problems
        text = re.sub(r"(, )?input_value=.*(?=, input_type=)", "", str(error))
        return in_one_line(" ".join(text.split())[:_PROBLEM_CHARACTERS])
    found: Any = list_errors()
    texts: list[str] = []
    for problem in found[:PROBLEMS_NAMED]:
        path = ".".join(map(str, problem["loc"]))  # empty for the value as a whole
        text = ": ".join(part for part in (path, problem["msg"]) if part)
        texts.append(text[:_PROBLEM_CHARACTERS])
    if len(found) > PROBLEMS_NAMED:
        texts.append(f"and {len(found) - PROBLEMS_NAMED} more")
    return in_one_line("; ".join(texts))
