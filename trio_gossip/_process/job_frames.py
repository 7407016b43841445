"""What the traceback of a job's function says about why it has ended."""

from __future__ import annotations

import dis
import inspect
import threading
from itertools import pairwise
from traceback import walk_tb
from typing import TYPE_CHECKING, Any, Final, cast

if TYPE_CHECKING:
    from types import CodeType

_NO_LOOP: Final = ("no running event loop", "no current event loop", "from async context")
_LIBRARIES: Final = ("asyncio", "trio", "anyio", "trio_gossip", "concurrent", "contextlib")


def needs_loop_for_result(function: Any, error: RuntimeError) -> bool:
    """Return whether a function has failed in a thread while it made the awaitable to return.

    A second call repeats what the function has done. So unless it decorates an ``async def``, each
    of the program's frames must have failed in its first line of work, or in a ``return``.
    """
    lacks_loop = any(words in str(error) for words in _NO_LOOP)
    if not (lacks_loop or "through trio.from_thread" in str(error)):
        return False
    return inspect.iscoroutinefunction(inspect.unwrap(function)) or all(
        _makes_result(frame.f_code, line, may_be_last=lacks_loop)
        for frame, line in walk_tb(error.__traceback__)
        if frame.f_globals.get("__name__", "").partition(".")[0] not in _LIBRARIES
        and frame.f_code.co_name not in ("<listcomp>", "<genexpr>")
    )


def _makes_result(code: CodeType, line: int, *, may_be_last: bool) -> bool:
    steps: list[Any] = [
        each for each in dis.get_instructions(code) if each.positions and each.positions.lineno
    ]
    work = [each.positions.lineno for each in steps if each.opname.startswith(("CALL", "STORE"))]
    results = [
        range(each.positions.lineno, each.positions.end_lineno + 1)
        for each, after in pairwise(steps)
        if after.opname == "RETURN_VALUE" and each.opname.startswith(("CALL", "LOAD_FAST"))
    ]
    return any(line == min(work, default=0) or (may_be_last and line in each) for each in results)


def is_program_ending(error: SystemExit) -> bool:
    """Return whether an exit comes from a signal handler, or from a wait at interpreter exit."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    if threading.current_thread() is not threading.main_thread():
        return frames[-1].f_globals.get("__package__") in ("trio_gossip._api.blocking", __package__)
    # A signal handler is passed the frame that it has interrupted.
    for outer, inner in pairwise(frames):
        for value in inner.f_locals.values():
            arguments = cast("tuple[object, ...]", value if type(value) is tuple else (value,))
            if any(each is outer for each in arguments):
                return True
    return False
