"""Enums of text, which programs pass wherever the API takes a ``str``.

A ``(str, Enum)`` equals its value, but an f-string gives its label, such as ``Jobs.SCHEMA``. The
names of jobs, replicas and the adapters' topics are built from that label. Stores and peers hold
those names, so they must stay as they are, and get a warning. ``run_once`` raises it for its
key, because it would take the work of a new value for done.
"""

from __future__ import annotations

from enum import Enum
from typing import TypeVar

Other = TypeVar("Other")


def plain_text(text: Other) -> Other | str:
    """Return the value of an enum of text as a plain ``str``, and anything else unchanged."""
    is_enum = isinstance(text, Enum)
    if is_enum and isinstance(text, str):
        return str.__str__(text)
    return text


def label_warning(what: str, name: object, advice: str = "") -> str | None:
    """Return a warning if ``name`` is known by its label, or else None.

    Args:
        what: What the name is for, such as "a job's key".
        name: The program's argument.
        advice: The remedy, unless passing the label as text is all that it takes.
    """
    if not isinstance(name, str):
        return None
    label = format(name)
    value = plain_text(name)
    if label == value:
        return None
    advice = advice or f"to keep that name, pass the text {label!r} on all members"
    return f"as {what}, an enum stands for its label {label!r}, not its value {value!r}; {advice}"
