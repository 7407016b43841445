"""Notes on the exceptions that a program raises."""

from __future__ import annotations


def add_note(error: BaseException, note: str) -> None:
    """Add a note to an exception, also to one that forbids assignments, like a frozen dataclass."""
    # `BaseException.add_note` would create the list through the class's `__setattr__`.
    vars(error).setdefault("__notes__", [])
    error.add_note(note)
