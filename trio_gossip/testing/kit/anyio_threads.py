"""Calls in anyio's worker threads, where Starlette runs synchronous functions.

The loop stops its clock while a task that is not suspended holds a token of anyio's default thread
limiter, and a crash cancels that task. Up to anyio 4.16, nothing else is needed. From 4.17, a token
belongs to no task, and a cancelled task waits for its thread. So the kit wraps the method of
``anyio.abc.AsyncBackend`` behind ``run_sync``, which works however ``run_sync`` was imported.

A thread that outlives its cancelled task no longer counts against the default limiter.
"""

from __future__ import annotations

import asyncio
import types
from contextlib import AsyncExitStack, closing
from contextvars import ContextVar
from functools import cache, partial
from importlib.metadata import version
from typing import TYPE_CHECKING, Any, Final

from trio_gossip.testing.kit.tasks import CURRENT_PROCESS

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator
    from contextlib import ExitStack

CALLING_TASK: Final[ContextVar[object]] = ContextVar("calling_task", default=None)
"""The task that waits for a thread. The callbacks with which anyio wakes that task inherit it."""

_METHOD: Final = "run_sync_in_worker_thread"


def wrap_thread_calls(cleanup: ExitStack) -> None:
    """Make the running loop's calls follow pauses and crashes, until ``cleanup`` is closed."""
    if _anyio_version() < (4, 17):
        return
    from anyio import CapacityLimiter
    from anyio.lowlevel import current_token

    loop = asyncio.get_running_loop()
    backend = current_token().backend_class
    default_limiter = backend.current_default_thread_limiter()
    real_run_sync = getattr(backend, _METHOD)

    async def run_sync(
        function: Callable[..., object], *args: Any, limiter: object = None, **options: Any
    ) -> object:
        if asyncio.get_running_loop() is not loop:
            return await real_run_sync(function, *args, limiter=limiter, **options)
        async with AsyncExitStack() as stack:
            if limiter in (None, default_limiter):
                await stack.enter_async_context(default_limiter)  # The task holds the token,
                limiter = CapacityLimiter(1)  # so anyio must not take a second one there.
            previous = CALLING_TASK.set(asyncio.current_task())
            stack.callback(CALLING_TASK.reset, previous)
            call = real_run_sync(partial(_in_thread, function), *args, limiter=limiter, **options)
            return await _until_killed(call)

    cleanup.callback(setattr, backend, _METHOD, vars(backend)[_METHOD])
    setattr(backend, _METHOD, staticmethod(run_sync))


@cache
def _anyio_version() -> tuple[int, int]:
    major, minor, *_ = version("anyio").split(".")
    return int(major), int(minor)


def _in_thread(function: Callable[..., object], *args: object) -> object:
    """Run a function, whose own callbacks do not mean that its thread has finished."""
    CALLING_TASK.set(None)
    return function(*args)


@types.coroutine
def _until_killed(call: Coroutine[Any, Any, object]) -> Generator[Any, None, object]:
    """Await a coroutine, but close it when a crash cancels the task, so that it cannot wait on."""
    process = CURRENT_PROCESS.get()
    resume = partial(call.send, None)
    with closing(call):
        while True:
            try:
                awaited = resume()
            except StopIteration as end:
                return end.value
            try:
                yield awaited
            except BaseException as error:
                if process is not None and process.is_dead:
                    raise
                resume = partial(call.throw, error)
            else:
                resume = partial(call.send, None)
