"""Checks on calls between the application and a cluster: thread affinity and async callbacks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from threading import get_ident
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
Result = TypeVar("Result")


class ThreadGuard:
    """A guard that rejects calls from any thread except the thread that created it.

    A call from another thread would corrupt the cluster's trio run, or hang.
    """

    def __init__(self) -> None:
        self._ident = get_ident()

    def check(self) -> None:
        """Raise RuntimeError if called from another thread."""
        if get_ident() != self._ident:
            raise RuntimeError(
                "this cluster belongs to a trio run in another thread: call it through"
                " trio.from_thread, or use start_member, whose members work from any thread"
            )


def check_function(function: object) -> None:
    """Raise TypeError if ``function`` is not callable."""
    if not callable(function):
        raise TypeError(f"expected an async function, not {type(function).__name__}")


async def call_async(
    function: Callable[P, Awaitable[Result]], *args: P.args, **kwargs: P.kwargs
) -> Result:
    """Call an application function and await its result, or raise TypeError if it is not async."""
    result = function(*args, **kwargs)
    if not hasattr(result, "__await__"):
        name = getattr(function, "__qualname__", repr(function))
        raise TypeError(
            f"{name} must be an async function: it returned {type(result).__name__}, which cannot"
            " be awaited. Define the handler with 'async def'; only start_member runs plain"
            " handlers, in threads"
        )
    return await result
