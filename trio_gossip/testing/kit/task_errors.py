"""The errors that have ended asyncio tasks of the programs, for the report of a failed test.

asyncio logs the error of a task that nothing awaits when the task is collected, which may be after
the test, and never once ``cancel()`` has been called. No public method tells whether a task was
awaited, so errors that a program has handled are listed too. ``Task.exception()`` is not called,
because that would silence asyncio's own log line.
"""

from __future__ import annotations

import io
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import attrs

if TYPE_CHECKING:
    import asyncio

    _Stack: TypeAlias = tuple[tuple[str, int], ...]

TRACEBACKS_MAX: Final = 10
"""Maximum number of different tracebacks in a report. Errors with other ones are only counted."""


@attrs.define
class _Error:
    """The first error with a certain stack, and the number of later ones."""

    process: str
    time: float
    traceback: str
    repeats: int = 0

    def describe(self) -> str:
        repeats = f", and {self.repeats} more like it" if self.repeats else ""
        return f"in {self.process} at {self.time:.6f}{repeats}:\n{self.traceback}"


class TaskErrors:
    """The errors of one network's tasks. They are kept as text, so that no task stays alive."""

    def __init__(self) -> None:
        self._errors: dict[_Stack, _Error] = {}
        self._left_out = 0

    def add(self, process: str, time: float, task: asyncio.Task[Any]) -> None:
        """Keep the error of a task that has ended, if it has one."""
        stack = tuple((frame.f_code.co_filename, frame.f_lineno) for frame in task.get_stack())
        if not stack:
            return  # the task has returned, or was cancelled
        if stack in self._errors:
            self._errors[stack].repeats += 1
        elif len(self._errors) < TRACEBACKS_MAX:
            self._errors[stack] = _Error(process, time, _traceback_of(task))
        else:
            self._left_out += 1

    def section(self) -> list[str]:
        """Return the lines for the report, or none if no task has failed."""
        if not self._errors:
            return []
        lines = ["errors that have ended asyncio tasks (the program may have handled them):"]
        lines += [error.describe() for error in self._errors.values()]
        if self._left_out:
            lines.append(f"and {self._left_out} more with other tracebacks")
        return lines


def _traceback_of(task: asyncio.Task[Any]) -> str:
    output = io.StringIO()
    with suppress(Exception):  # the error's own `__repr__` may raise
        task.print_stack(file=output)
    # The heading has the task's number, which depends on the earlier tests of the process.
    _, _, traceback = output.getvalue().partition("(most recent call last):\n")
    return traceback.rstrip() or "  its traceback could not be printed"
