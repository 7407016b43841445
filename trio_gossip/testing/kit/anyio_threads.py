"""The state of calls in anyio's worker threads, where Starlette runs synchronous functions.

A call holds a token of anyio's thread limiter. Up to anyio 4.16, its task is the token's borrower,
and stops waiting when it is cancelled. From 4.17, an anonymous object is the borrower, a callback
returns the token, and a cancelled task waits for the thread. anyio has no public access to that
object or to the thread's future, so they are read from the variables of the call.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
from typing import Any, Final

_CALL: Final = "AsyncIOBackend.run_sync_in_worker_thread"


def borrower_of(callback: object) -> object | None:
    """Return the borrower whose token, if it has one, is held until a loop callback has run."""
    task = _task_of(callback)
    if task is not None:
        borrower: object = _variables_of_call(task).get("borrower", task)
        return borrower
    if inspect.isfunction(callback) and callback.__qualname__.startswith(_CALL):
        return inspect.getclosurevars(callback).nonlocals.get("borrower")
    return None


def abandon_thread(callback: object) -> None:
    """Stop the task that a loop callback continues from waiting for its thread, if it has one."""
    task = _task_of(callback)
    if task is None:
        return
    future = _variables_of_call(task).get("future")
    if future is not None:
        future.cancel()


def _task_of(callback: object) -> Any:
    """Return the task that a loop callback continues, or None."""
    owner = getattr(callback, "__self__", None)
    is_task = asyncio.isfuture(owner) and hasattr(owner, "get_coro")
    return owner if is_task else None


def _variables_of_call(task: asyncio.Task[Any]) -> dict[str, Any]:
    """Return the local variables of the call that a task awaits, or none if it awaits no call."""
    awaited: Any = task.get_coro()
    while awaited is not None:
        frame = getattr(awaited, "cr_frame", None)
        if frame is not None and frame.f_code.co_qualname == _CALL:
            return dict(frame.f_locals)
        awaited = _awaited_by(awaited)
    return {}


def _awaited_by(awaitable: Any) -> Any:
    """Return the next link in a chain of awaits, or None at its end."""
    if inspect.iscoroutine(awaitable):
        return awaitable.cr_await
    if type(awaitable).__name__ in ("async_generator_asend", "async_generator_athrow"):
        # These have no attribute for their generator, such as that of a streaming response.
        generator = gc.get_referents(awaitable)[0]
        return generator.ag_await
    return None
