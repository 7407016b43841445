"""The payloads of two special errors of a handler: a declared error, and an invalid request.

An ordinary error travels as the last line of its traceback, ``module.Name: message``. The special
ones keep that form and differ only in the module, so every caller can read them.
"""

from __future__ import annotations

import json

from trio_gossip._model.failures import Outcome


def encode_declared(name: str, message: str, fields: bytes) -> bytes:
    """Describe a declared error, with its fields in the place of the module of its class.

    Every caller takes the name from before the first ``": "`` and after the last dot, so one that
    knows no declarations still finds the name and the message.
    """
    compact = json.dumps(json.loads(fields), separators=(",", ":"))
    escaped = compact.replace(": ", ":\\u0020")  # a ": " within a string would end the name
    text = f"{escaped}.{name}"
    if message:
        text += f": {message}"
    return text.encode(errors="backslashreplace")


def is_declared(outcome: int, payload: bytes) -> bool:
    """Return whether a response is an error that the call's declaration lists."""
    return outcome == Outcome.RAISED and payload.startswith(b"{")


def error_type(payload: bytes) -> str:
    """Return the name of the class of a handler's error, without its module."""
    qualified_name, _, _ = payload.partition(b": ")
    _, _, name = qualified_name.rpartition(b".")
    return name.decode(errors="replace")


def encode_invalid(message: str) -> bytes:
    """Describe a request that does not fit. Every caller reads this as a ``ValueError``."""
    return f"<request>.ValueError: {message}".encode(errors="backslashreplace")


def is_invalid(outcome: int, payload: bytes) -> bool:
    """Return whether a response says that the request did not fit the handler's type."""
    return outcome == Outcome.RAISED and payload.startswith(b"<request>.")
