"""A guard against concurrent calls from two tasks."""

from __future__ import annotations

import trio


class ConflictDetector:
    """A context manager that only one task may be inside at a time, as in trio's own resources.

    Raises:
        trio.BusyResourceError: On entry, with ``message``, if another task is inside.
    """

    __slots__ = ("_busy", "_message")

    def __init__(self, message: str) -> None:
        self._busy = False
        self._message = message

    def __enter__(self) -> None:
        if self._busy:
            raise trio.BusyResourceError(self._message)
        self._busy = True

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self._busy = False
