"""Quotation of a caller's input in an error message."""

from __future__ import annotations

from typing import Final

QUOTED_MAX: Final = 260
"""Maximum characters of an input in a message. A name of 255 letters fits with its quotes."""


def quoted(value: object) -> str:
    """Return the ``repr`` of a value, or only its start if it is long."""
    return start_of(repr(value))


def start_of(text: str) -> str:
    """Return a text, or only its start if it is long."""
    return text if len(text) <= QUOTED_MAX else f"{text[:QUOTED_MAX]}..."
