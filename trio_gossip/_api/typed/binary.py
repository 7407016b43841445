"""Writing and reading a value whose declared bytes are not UTF-8; see ``_util/attachments.py``.

The writer is pydantic's JSON serializer for the same schema, except that such bytes become a
token. So the program's serializers run as for any other value, and what they hide stays hidden.
Bytes are attached only if their token has reached the JSON. A wrap serializer of the program would
be given the token, and might derive something from it, so such a value is refused.
"""

from __future__ import annotations

import re
import secrets
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from trio_gossip._api.typed.shapes import may_hold_records
from trio_gossip._process.libraries import build_pydantic_writer
from trio_gossip._util.attachments import attach, reference_to
from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from collections.abc import Callable

logger = get_logger("trio_gossip")

NEEDS_BASE64: Final = (
    "in a declared error, and in a model inside an attrs class or a Struct, bytes that are not"
    " UTF-8 need a pydantic model with ser_json_bytes='base64' and val_json_bytes='base64'"
)

_WRAPPED: Final = (
    "a wrap serializer cannot be given bytes that are not UTF-8; use a plain serializer, or a model"
    " with ser_json_bytes='base64' and val_json_bytes='base64'"
)

_NOT_SCHEMAS: Final = frozenset(["default", "metadata", "config", "expected", "members"])
"""The keys under which a node of a schema has the program's data."""


class Tokens:
    """The bytes that one writing has replaced. Use it as a context manager around that writing."""

    def __init__(self) -> None:
        self.found: list[bytes] = []  # each at the index that its token names
        # Random, so that no text in the value can pose as a token. No payload contains it.
        self._prefix = secrets.token_hex(16)
        self._reset: Any = None
        self._is_seen = False

    def __enter__(self) -> None:
        self._reset = _TOKENS.set(self)

    def __exit__(self, *_: object) -> None:
        _TOKENS.reset(self._reset)

    def add(self, data: bytes) -> str:
        """Return a new token for bytes."""
        self.found.append(data)
        return f"{self._prefix}-{len(self.found) - 1}-"

    def watch(self, serializer: Callable[..., Any], *args: Any) -> Any:
        """Call a wrap serializer of the program, and note whether it is given a token."""
        count = len(self.found)
        try:
            return serializer(*args)
        finally:
            self._is_seen |= len(self.found) > count

    def to_payload(self, text: bytes) -> bytes:
        """Return the payload for JSON with tokens. Raise ValueError if the program has seen one."""
        if self._is_seen:
            raise ValueError(_WRAPPED)
        attachments: list[bytes] = []
        prefix = self._prefix.encode()
        # A split is used in place of a pattern, which would have to be compiled for each value.
        first, *pieces = text.split(b'"' + prefix)
        parts = [first]
        for piece in pieces:
            if rest := _TOKEN_END.match(piece):
                parts += [reference_to(len(attachments)), piece[rest.end() :]]
                attachments.append(self.found[int(rest[1])])
        if len(attachments) != text.count(prefix):
            raise ValueError("bytes that are not UTF-8 cannot be made part of a text")
        return attach(attachments, b"".join(parts))


_TOKEN_END: Final = re.compile(rb'-(\d+)-"')
_TOKENS: Final[ContextVar[Tokens]] = ContextVar("tokens")
_PARSED: Final[ContextVar[Any]] = ContextVar("parsed")


def make_writer(schema: dict[str, Any], config: Any) -> Callable[..., bytes]:
    """Return a ``to_json`` for a pydantic core schema, to be called inside :class:`Tokens`."""
    return build_pydantic_writer(_with_tokens(schema), config)


def make_reader(schema: Any, config: Any) -> Callable[[Any], Any]:
    """Return a function that validates parsed JSON, with bytes in it, for a pydantic core schema.

    Validators must run in JSON mode, since they may undo what a serializer does in that mode. Only
    ``validate_json`` has it, so that is called, and a first validator supplies the real input.
    """
    from pydantic_core import SchemaValidator, core_schema

    supplied = core_schema.no_info_before_validator_function(lambda _: _PARSED.get(), schema)
    validator = SchemaValidator(supplied, config)

    def read(parsed: Any) -> Any:
        reset = _PARSED.set(parsed)
        try:
            # A strict type would refuse what it accepts in JSON text, such as a string for a date.
            return validator.validate_json("null", strict=False, by_alias=True, by_name=True)
        finally:
            _PARSED.reset(reset)

    return read


def _write_bytes(value: Any, write: Callable[[Any], Any]) -> Any:
    """Write bytes as their model's settings say, or as a token if that fails."""
    try:
        return write(value)
    except UnicodeDecodeError:
        if not isinstance(value, bytes):
            raise
        return _TOKENS.get().add(value)


def _watch(serializer: Callable[..., Any], *args: Any) -> Any:
    return _TOKENS.get().watch(serializer, *args)


def _is_pydantics(function: Any) -> bool:
    """Return whether a serializer is pydantic's own, such as that of a ``Sequence``."""
    module = getattr(getattr(function, "func", function), "__module__", None)
    return str(module).startswith("pydantic.")


def _with_tokens(part: Any) -> Any:
    """Return a copy of a schema in which :func:`_write_bytes` writes the bytes."""
    if part.__class__ in (list, tuple):
        make: Any = part.__class__
        return make(map(_with_tokens, part))
    if part.__class__ is not dict:
        return part
    kind = part.get("type")
    if not isinstance(kind, str):  # the fields of a record, or the members of a tagged union
        return {name: _with_tokens(child) for name, child in part.items()}

    node = {key: item if key in _NOT_SCHEMAS else _with_tokens(item) for key, item in part.items()}
    own = node.get("serialization")
    if own and own["type"] == "function-wrap" and not _is_pydantics(wrap := own["function"]):
        own["function"] = partial(_watch, wrap)
    if kind == "bytes":
        writer = {"type": "function-wrap", "function": _write_bytes}
        if own is None:
            node["serialization"] = writer
        elif own["type"] == "function-wrap":
            own.setdefault("schema", {"type": "bytes", "serialization": writer})
    elif kind == "generator" and not may_hold_records(node):
        # pydantic writes the list that an Iterable has become without its schema. Records must
        # still be written that way, since the class of each may hide more than the declared one.
        node["type"] = "list"
    elif kind == "call" and own is None:  # the same holds for a NamedTuple before pydantic 2.14
        items = [item["schema"] for item in node["arguments_schema"].get("arguments_schema", ())]
        items = [{"type": "any"} if may_hold_records(item) else item for item in items]
        node["serialization"] = {"type": "tuple", "items_schema": items}
    elif kind in ("model", "dataclass") and own is None:
        # An older pydantic builds this serializer anew; see `build_pydantic_writer`.
        node["serialization"] = dict(node)
    return node


def warn_of_text_bytes(what: str) -> None:
    """Log that a declaration has bytes which cannot be attached. It works while they are text."""
    logger.warning("%s cannot carry all bytes: %s", what, NEEDS_BASE64)


def has_text_bytes(part: Any, mode: str) -> bool:
    """Return whether a schema writes some bytes as they are, which JSON allows only for UTF-8."""
    if part.__class__ in (list, tuple):
        return any(has_text_bytes(child, mode) for child in part)
    if part.__class__ is not dict:
        return False
    kind = part.get("type")
    if not isinstance(kind, str):
        return has_text_bytes(list(part.values()), mode)
    if "serialization" in part or part.get("serialization_exclude"):
        return False
    if kind == "bytes":
        return mode == "utf8"
    if "config" in part:
        mode = part["config"].get("ser_json_bytes", "utf8")
    return has_text_bytes([item for key, item in part.items() if key not in _NOT_SCHEMAS], mode)
