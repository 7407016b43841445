"""JSON encoding and decoding, with the same rules for state, calls and messages."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable


def dump_json(value: object) -> bytes:
    """Encode a value as UTF-8 JSON.

    Raises:
        TypeError, ValueError: JSON cannot represent the value, or it is nested too deeply.
    """
    try:
        return json.dumps(value, ensure_ascii=False, allow_nan=False).encode()
    except RecursionError:
        raise ValueError("the value is nested too deeply for JSON") from None


def load_json(data: bytes) -> Any:
    """Decode JSON.

    Raises:
        ValueError: The data is not valid JSON, or it is nested too deeply.
    """
    try:
        return json.loads(data)
    except RecursionError:
        raise ValueError("this JSON is nested too deeply") from None


def decode_value(key: str, data: bytes | None, decode: Callable[[bytes], Any], default: Any) -> Any:
    """Decode a key's value, or return ``default`` if there is none. An error names the key."""
    try:
        return default if data is None else decode(data)
    except json.JSONDecodeError as error:
        error.args = (f"key {key!r} does not hold JSON: {error}",)
        raise
    except UnicodeDecodeError as error:  # its message is made from its attributes
        error.reason += f", in the value of key {key!r}"
        raise
    except ValueError as error:
        raise ValueError(f"key {key!r}: {error}") from None
