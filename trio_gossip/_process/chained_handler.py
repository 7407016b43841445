"""A program's own SIGTERM handler that calls the previous one, which is the member's.

Such a handler may go on to end the program, with an exit code of its choice, or it may leave the
end to the member. The member cannot ask which, so it watches what the program does. The program
counts as ending if its handler is still running or has called ``sys.exit``, or if it has closed its
members or left its main code since the signal. The member can see that the handler is running only
if that has passed its frame on.

Python's only way to chain handlers is to call the one that ``signal.signal`` has returned. That
call carries the signal and a frame, but not what the caller will do next. Always interrupting the
program would cut its cleanup short and replace its exit code. Never doing so would leave a program
running whose handler only logs the signal.

This module can go together with ``signals``, or if a handler that calls the member's may no longer
choose the exit code.
"""

from __future__ import annotations

import inspect
import sys
import threading
from contextlib import suppress
from traceback import walk_stack
from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip._process.libraries import is_exiting
from trio_gossip._util.logs import get_logger
from trio_gossip._util.threads import start_in_empty_context

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from types import CodeType, FrameType

logger = get_logger("trio_gossip.drain")

WARNING_SECONDS: Final = 30.0
"""Time in seconds after the signal at which a program that is still running gets a warning."""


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
        self._sign_of_ending: str | None = None
        """Why the program counted as ending when the member last looked."""

    def is_ending_program(self) -> bool:
        """Return whether the program is acting on the signal. Call it in the main thread."""
        self._sign_of_ending = self._find_sign_of_ending()
        return self._sign_of_ending is not None

    def _find_sign_of_ending(self) -> str | None:
        if any(frame.f_code is self._code for frame in _current_stack()):
            return "its SIGTERM handler has not returned"
        if _is_handling_system_exit():
            return "it is cleaning up after sys.exit()"
        if self._had_open_member and not self._has_open_member():
            return "it has closed its members, but has not exited"
        if is_exiting() and not self._was_exiting:
            return "its exit handlers have not finished"
        return None

    def warn_later(self, has_members: Callable[[], bool]) -> None:
        """Log why the process has not ended, if it still runs after ``WARNING_SECONDS``."""

        def warn() -> None:
            logger.warning(
                "the program still runs %g s after its own handler passed SIGTERM on, because %s;"
                " a program that ends by itself has no time limit, but another SIGTERM ends it",
                WARNING_SECONDS,
                self._explain_delay(has_members=has_members()),
            )

        call_later(WARNING_SECONDS, warn)

    def _explain_delay(self, *, has_members: bool) -> str:
        main = threading.main_thread()
        awaited = [
            thread.name
            for thread in threading.enumerate()
            if thread is not main and not thread.daemon
        ]
        if is_exiting() and awaited:
            return f"Python waits for threads that are not daemons: {', '.join(awaited)}"
        if self._sign_of_ending is not None:
            return self._sign_of_ending
        if has_members:
            return "a member is still draining, or its block has not ended"
        return "its members have left, but its own code has not ended"

    def _has_open_member(self) -> bool:
        return any(not member.is_ending for member in tuple(self._members))


def call_later(seconds: float, function: Callable[[], None]) -> None:
    """Call a function after a delay, in a thread that does not keep the process alive."""
    timer = threading.Timer(seconds, function)
    timer.daemon = True
    with suppress(RuntimeError):  # the interpreter is already shutting down
        start_in_empty_context(timer)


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
    error = sys.exception()
    while error is not None and not isinstance(error, SystemExit):
        error = error.__context__  # the cleanup may be handling an error of its own
    return error is not None
