"""A guard against concurrent calls from two tasks."""

from __future__ import annotations

import trio


class ConflictDetector:
    """A block that raises ``trio.BusyResourceError`` on entry if another task is inside."""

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
