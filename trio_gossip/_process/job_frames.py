"""What the traceback of a job's function says about why it has ended.

**Does the function need the event loop?** A plain function runs in a thread, where
``lambda: asyncio.gather(...)`` fails. The public ways do not recognise such a function:

* ``inspect.iscoroutinefunction`` is false for a lambda, and for a decorator's plain wrapper.
* ``inspect.isawaitable`` needs the result, which the function has failed to make.
* The error is a bare ``RuntimeError``, in asyncio and in trio. Calling the function again in the
  loop after each of those would repeat the work that it has done.

So the error's text tells whether the loop was missing, and the bytecode what a second call would
repeat. This half can go if a job that needs the loop has to be an ``async def``, which would break
programs that work today.

**Who has called** ``sys.exit``? A job's own exit ends only its run, but a signal handler's must end
the program. Python raises the handler's exception in whatever code the main thread is running, so
``except SystemExit`` sees no difference. ``signal.getsignal`` is no sure guide, since the handler
may have replaced itself. This half can go when Python marks the exceptions of signal handlers.

An exit in an asyncio task that the function has started is out of reach, and ends the event loop.
"""

from __future__ import annotations

import dis
import inspect
import threading
from itertools import pairwise
from traceback import walk_tb
from typing import TYPE_CHECKING, Any, Final, cast

if TYPE_CHECKING:
    from types import CodeType, FrameType

_NO_LOOP: Final = ("no running event loop", "no current event loop", "from async context")
"""Parts of the errors that asyncio and trio raise in a thread without an event loop."""

_LIBRARIES: Final = ("asyncio", "trio", "anyio", "trio_gossip", "concurrent", "contextlib")
"""The packages whose frames do none of the program's work."""


def needs_loop_for_result(function: Any, error: RuntimeError) -> bool:
    """Return whether a function has failed in a thread while it made the awaitable to return.

    A second call repeats what the function has done. So unless it decorates an ``async def``, each
    of the program's frames must have failed in its first line of work, or in a ``return``.
    """
    lacks_loop = any(words in str(error) for words in _NO_LOOP)
    has_called_member = "through trio.from_thread" in str(error)  # a trio cluster's own error
    if not (lacks_loop or has_called_member):
        return False
    if inspect.iscoroutinefunction(inspect.unwrap(function)):
        return True
    # A `return` that lacks the loop is making an awaitable, as in `return asyncio.gather(...)`,
    # which is worth repeating earlier lines for. A call of the member is no such sign.
    return all(
        _makes_result(frame.f_code, line, may_be_last=lacks_loop)
        for frame, line in walk_tb(error.__traceback__)
        if _is_programs_function(frame)
    )


def _is_programs_function(frame: FrameType) -> bool:
    """Return whether a frame is the program's. A comprehension counts as part of its function."""
    package = frame.f_globals.get("__name__", "").partition(".")[0]
    return package not in _LIBRARIES and frame.f_code.co_name not in ("<listcomp>", "<genexpr>")


def _makes_result(code: CodeType, line: int, *, may_be_last: bool) -> bool:
    """Return whether a function that has failed in a line was about to return an awaitable.

    Args:
        code: The function's code.
        line: The number of the line that has failed.
        may_be_last: Whether a line of a ``return`` qualifies too, and not only the first line that
            calls or stores something.
    """
    steps: list[Any] = [
        step for step in dis.get_instructions(code) if step.positions and step.positions.lineno
    ]
    # Only the result of a call or a variable can be an awaitable, and not a constant such as None.
    returns = [
        range(step.positions.lineno, step.positions.end_lineno + 1)
        for step, following in pairwise(steps)
        if following.opname == "RETURN_VALUE" and step.opname.startswith(("CALL", "LOAD_FAST"))
    ]
    if not returns:
        return False
    work = [step.positions.lineno for step in steps if step.opname.startswith(("CALL", "STORE"))]
    first_line = min(work, default=0)
    if line == first_line:  # a second call would repeat nothing
        return True
    failed_returns = [lines for lines in returns if line in lines]
    if may_be_last:
        return bool(failed_returns)
    # A `return` that is the function's first work counts as one line, however it is wrapped.
    return any(first_line in lines for lines in failed_returns)


def is_program_ending(error: SystemExit) -> bool:
    """Return whether an exit comes from a signal handler, or from a wait at interpreter exit."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    if threading.current_thread() is not threading.main_thread():
        # No signal handler runs here. The library raises SystemExit only when the program ends.
        raised_in = frames[-1].f_globals.get("__package__")
        return raised_in in ("trio_gossip._api.blocking", __package__)
    # A signal handler is passed the frame that it has interrupted, by name or in *args.
    for outer, inner in pairwise(frames):
        for value in inner.f_locals.values():
            arguments = cast("tuple[object, ...]", value if type(value) is tuple else (value,))
            if any(argument is outer for argument in arguments):
                return True
    return False
