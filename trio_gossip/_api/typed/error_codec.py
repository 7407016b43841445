"""The JSON form of a call's declared errors."""

from __future__ import annotations

import sys
from contextlib import suppress
from types import MemberDescriptorType, SimpleNamespace
from typing import Any, Final, get_type_hints

from trio_gossip._api.typed.conversion import Codec
from trio_gossip._api.typed.round_trip import is_equal, is_record
from trio_gossip._util.json_values import dump_json, load_json
from trio_gossip._util.signatures import annotations_of, signature_of

_OS_FIELDS: Final = ("errno", "strerror", "filename", "filename2")


def _annotations(annotated: Any) -> dict[str, Any]:
    """Return the annotations of a class or a function, which may be text."""
    with suppress(TypeError):
        return annotations_of(annotated)
    return {}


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
        for name, each in signature_of(kind.__init__).parameters.items():
            is_free = name in self._slots or not hasattr(self.kind, name)
            if each.default is not each.empty and (is_free or kind is self.kind):
                self._defaults[name] = each.default
        scope = getattr(sys.modules.get(kind.__module__), "__dict__", {})
        for annotated in (kind.__init__, kind):
            for name, text in _annotations(annotated).items():
                default = self._defaults.get(name, getattr(kind, name, ...))
                is_optional = default is None or name in self._os_fields
                # An attribute without a type arrives as JSON, and the others keep theirs.
                with suppress(NameError, TypeError):
                    one: Any = SimpleNamespace(__annotations__={name: text})
                    hint = get_type_hints(one, scope, dict(vars(kind)) | scope)[name]
                    what = f"{name} in {self._what}"
                    self._attributes[name] = Codec(hint | None if is_optional else hint, what)

    def dump(self, error: Exception) -> bytes:
        """Encode an error. Raise TypeError if it is or holds a record that cannot be sent."""
        parts: dict[str, Any] = {"args": [self._dump_arg(each) for each in error.args]}
        if self._record is not None:
            parts["fields"] = load_json(self._record.dump(error))
        else:
            slots = {name: getattr(error, name) for name in self._slots if hasattr(error, name)}
            system = {name: getattr(error, name) for name in self._os_fields}
            fields = parts["fields"] = {}
            for name, value in (vars(error) | slots | system).items():
                if not self._travels(name):
                    continue
                if (data := self._dump_typed(name, value)) is not None:
                    fields[name] = load_json(data)
                    continue
                fields[name] = self._dump_arg(value)
                if self._find_codec(name) is not None:
                    parts.setdefault("untyped", []).append(name)
        data = dump_json(parts)
        return data if self._can_rebuild(error, data) else b"{}"

    def _can_rebuild(self, error: Exception, data: bytes) -> bool:
        """Return whether an error keeps its message, if some attribute travels only as text."""
        with suppress(Exception):
            self._any.dump_unchecked(vars(error))
            return True
        with suppress(Exception):
            rebuilt = self.load(data)
            BaseException.__init__(rebuilt, *error.args)
            return str(rebuilt) == self.kind.__str__(error)
        return False

    def _find_codec(self, name: str) -> Codec | None:
        return self._attributes.get(name) or self._attributes.get(name.removeprefix("_"))

    def _dump_typed(self, name: str, value: object) -> bytes | None:
        """Encode an attribute, unless it lacks a type or ``__init__`` has made something else."""
        if (codec := self._find_codec(name)) is None:
            return None
        try:
            data = codec.dump(value)
        except TypeError:
            if is_record(type(value)):  # the caller would get a dict in place of it
                raise
            return None
        read = codec.load(data)
        is_sequence = type(read) in (list, tuple) and not isinstance(value, str)
        is_kept = is_sequence or isinstance(value, type(read)) or is_equal(value, read)
        return data if is_kept else None

    def _dump_arg(self, value: object) -> object:
        try:
            return load_json(self._any.dump_unchecked(value))
        except Exception:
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
                raise ValueError(f"{self._what} cannot be rebuilt")
        error: Exception
        if self._record is not None:
            error = self._record.load(dump_json(parts["fields"]))
        else:
            error = self.kind.__new__(self.kind)
            values = dict(self._defaults)
            listed = parts.get("untyped")
            untyped: Any = listed if isinstance(listed, list) else []  # pyright: ignore[reportUnknownVariableType]
            for name in filter(self._travels, parts["fields"]):
                codec = (name not in untyped and self._find_codec(name)) or self._any
                values[name] = codec.load(dump_json(parts["fields"][name]))
            for name, value in values.items():
                if name not in self._slots and name not in self._os_fields:
                    vars(error)[name] = value
                elif value is not None or name in self._slots:  # OSError would print a None
                    object.__setattr__(error, name, value)
        BaseException.__init__(error, *parts["args"])
        try:
            str(error)
        except Exception:
            raise ValueError(f"{self._what} cannot be rebuilt") from None
        return error
