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


def decode_value(
    key: str,
    data: bytes | None,
    decode: Callable[[bytes], Any],
    default: Any,
    map_name: str | None = None,
) -> Any:
    """Decode a key's value, or return ``default`` if there is none.

    An error names the key, or only its expiring map if it has one.
    """
    try:
        return default if data is None else decode(data)
    except json.JSONDecodeError as error:
        error.args = (f"{_describe_key(key, map_name)} does not hold JSON: {error}",)
        raise
    except UnicodeDecodeError as error:  # its message is made from its attributes
        error.reason += f", in the value of {_describe_key(key, map_name)}"
        raise
    except ValueError as error:
        raise ValueError(f"{_describe_key(key, map_name)}: {error}") from None


def _describe_key(key: str, map_name: str | None) -> str:
    return f"key {key!r}" if map_name is None else f"a key in the map {map_name!r}"
