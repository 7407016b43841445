"""A program's own SIGTERM handler that calls the previous one, which is the member's.

Such a handler may go on to end the program, with an exit code of its choice, or it may leave the
end to the member. The member cannot ask which, so it watches what the program does.
"""

from __future__ import annotations

import inspect
import sys
from traceback import walk_stack
from typing import TYPE_CHECKING, Protocol

from trio_gossip._process.libraries import is_exiting

if TYPE_CHECKING:
    from collections.abc import Collection
    from types import CodeType, FrameType


class _Member(Protocol):
    is_ending: bool


class ChainedHandler:
    """The program's handler. Create it in the main thread, while that handler is running.

    Args:
        interrupted: The frame that the handler has passed on with the signal.
        members: A live collection of this process's members that run in threads.
    """

    def __init__(self, interrupted: FrameType | None, members: Collection[_Member]) -> None:
        self._code = _find_handler_code(interrupted)
        self._members = members
        # What had begun before the signal is no reaction to it, and may never end the process.
        self._was_exiting = is_exiting()
        self._had_open_member = self._has_open_member()

    def is_ending_program(self) -> bool:
        """Return whether the program is acting on the signal. Call it in the main thread."""
        if any(frame.f_code is self._code for frame in _current_stack()):
            return True  # the handler has not returned yet
        if _is_handling_system_exit():
            return True
        if self._had_open_member and not self._has_open_member():
            return True
        return is_exiting() and not self._was_exiting

    def _has_open_member(self) -> bool:
        return any(not member.is_ending for member in tuple(self._members))


def _current_stack() -> list[FrameType]:
    return [frame for frame, _ in walk_stack(inspect.currentframe())]


def _find_handler_code(interrupted: FrameType | None) -> CodeType | None:
    """Return the code that Python has called for the signal, or None for a loop's callback.

    Keeping its frame instead would keep the program's local variables alive.
    """
    if interrupted is None:
        return None
    for frame in _current_stack():
        if frame.f_back is interrupted:
            return frame.f_code
    return None


def _is_handling_system_exit() -> bool:
    """Return whether this thread is in cleanup code that :func:`sys.exit` has led to."""
    error = sys.exception()
    while error is not None and not isinstance(error, SystemExit):
        error = error.__context__  # the cleanup may be handling an error of its own
    return error is not None
