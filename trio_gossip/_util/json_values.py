"""JSON encoding and decoding, with the same rules for state, calls and messages."""

from __future__ import annotations

import json
from typing import Any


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
