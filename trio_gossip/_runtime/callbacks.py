"""How an application may call a cluster, and be called by it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from threading import get_ident
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
Result = TypeVar("Result")


class ThreadGuard:
    """The thread that made this. A call from another one would break its trio run, or hang."""

    def __init__(self) -> None:
        self._ident = get_ident()

    def check(self) -> None:
        """Raise RuntimeError in another thread."""
        if get_ident() != self._ident:
            raise RuntimeError(
                "this cluster lives in the trio run of another thread: call it"
                " through trio.from_thread, or use start_member, whose members serve all threads"
            )


def check_function(function: object) -> None:
    """Raise TypeError for what cannot be called."""
    if not callable(function):
        raise TypeError(f"expected an async function, not {type(function).__name__}")


async def call_async(
    function: Callable[P, Awaitable[Result]], *args: P.args, **kwargs: P.kwargs
) -> Result:
    """Await what a function of the application returns.

    Raises:
        TypeError: that cannot be awaited.
    """
    result = function(*args, **kwargs)
    if not hasattr(result, "__await__"):
        name = getattr(function, "__qualname__", repr(function))
        raise TypeError(f"{name} must be an async function: it returned {type(result).__name__}")
    return await result
