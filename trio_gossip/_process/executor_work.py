"""The search for calls of ``asyncio.to_thread`` whose tasks have stopped waiting for them.

A job that has timed out or has to stop waits for these calls, so that its next run does not work
beside them. The public ways fail:

* Awaiting the task: it ends once it is cancelled, although the call goes on. ``to_thread`` does not
  expose the executor's future.
* ``asyncio.shield``: only the job's own code could put it around the call.
* ``loop.shutdown_default_executor``: it waits for the calls of the whole program, and makes each
  later ``to_thread`` fail.
* ``loop.set_default_executor``, with an executor that records its calls: it would replace the
  program's own, which no public name returns.

A cancelled task abandons its thread, and then only that thread refers to the call. So the call is
looked for in the stacks of all threads. An executor's thread holds it in the frame of
``_WorkItem.run``, as ``partial(context.run, function)``, and the context tells who has made it.

Without a GIL, reading the callers or the variables of a running frame can crash the interpreter.
There the garbage collector lists the work items instead, which pauses all threads for a moment.

The search finds neither a call of ``loop.run_in_executor`` nor a thread that is inside a greenlet.

This module can go when asyncio can make a cancelled ``to_thread`` wait for its thread, as trio
does, or can list the calls that a task has left running.
"""

from __future__ import annotations

import gc
import inspect
import sys
import threading
from contextlib import suppress
from contextvars import Context
from functools import partial
from traceback import walk_stack
from types import BuiltinMethodType, FunctionType
from typing import TYPE_CHECKING, Any, Final

import trio

from trio_gossip._process.gil import has_gil

if TYPE_CHECKING:
    from collections.abc import Container, Iterator
    from concurrent.futures import Future
    from contextvars import ContextVar
    from types import FrameType

_READS_MAX: Final = 5
"""Maximum number of times that the threads' stacks are read in one search. A job does not wait for
a thread of ``asyncio.to_thread`` whose stack was incomplete each time.
"""

_WRAPPERS_MAX: Final = 4
"""Maximum number of wrappers that monitoring libraries may put around a call of
``asyncio.to_thread``. With more, a job does not wait for the call's thread.
"""

_SUSPENDABLE: Final = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


class ExecutorSearch:
    """The search by one context variable. Tasks that ask together share one pass over the threads.

    A member that leaves stops all of its jobs at once, and a pass for each would stall it.
    """

    def __init__(self, variable: ContextVar[Any]) -> None:
        self._variable = variable
        self._found: dict[object, set[Future[Any]]] = {}

    async def find(self, value: object) -> set[Future[Any]]:
        """Return the futures of the running calls in whose context the variable has a value."""
        outdated = self._found
        await trio.lowlevel.cancel_shielded_checkpoint()
        if self._found is outdated:
            self._found = find_executor_work(self._variable)
        return self._found.pop(value, set())


def find_executor_work(variable: ContextVar[Any]) -> dict[object, set[Future[Any]]]:
    """Return the futures of the running calls, by the value of a variable in their context."""
    found: dict[object, set[Future[Any]]] = {}
    items = map(_work_item, _frames_of_all_threads()) if has_gil() else _running_work_items()
    for item in items:
        future: Future[Any] | None = getattr(item, "future", None)
        if future is None:
            continue
        for context in _contexts(_submitted_function(item), _WRAPPERS_MAX):
            if (value := context.get(variable)) is not None:
                found.setdefault(value, set()).add(future)
    return found


def _running_work_items() -> Iterator[object]:
    """Yield the executors' records of the running calls, without walking any stack."""
    executors = sys.modules.get("concurrent.futures.thread")
    item_class = getattr(executors, "_WorkItem", None)
    if item_class is None:
        return
    if not _is_any_worker_busy(getattr(executors, "_threads_queues", ())):
        return  # the search takes as long as the heap is large, and most jobs have no thread
    for referrer in gc.get_referrers(item_class):  # each instance refers to its class
        if type(referrer) is item_class:
            future: Future[Any] | None = getattr(referrer, "future", None)
            if future is not None and future.running():
                yield referrer


def _is_any_worker_busy(workers: Container[threading.Thread]) -> bool:
    top_frames = _top_frames()
    for thread in threading.enumerate():
        if thread not in workers:
            top_frames.pop(thread.ident or 0, None)
    # A worker that waits for work has the executor's own loop as its top frame.
    return any(frame.f_code.co_name != "_worker" for frame in top_frames.values())


def _top_frames() -> dict[int, FrameType]:
    # Only CPython promises this function. Without it, no frames are known.
    return getattr(sys, "_current_frames", dict[int, Any])()


def _frames_of_all_threads() -> Iterator[FrameType]:
    """Yield each frame of each thread, possibly more than once."""
    for _ in range(_READS_MAX):
        stacks = [[frame for frame, _ in walk_stack(top)] for top in _top_frames().values()]
        for stack in stacks:
            yield from stack
        # The threads go on meanwhile. A generator that yields loses the link to its caller, which
        # hides the rest of its stack.
        if not any(stack[-1].f_code.co_flags & _SUSPENDABLE for stack in stacks):
            return


def _work_item(frame: FrameType) -> object:
    """Return the executor's record of the call that a frame runs, or None for any other frame."""
    is_in_executor = frame.f_globals.get("__name__") == "concurrent.futures.thread"
    if is_in_executor and frame.f_code.co_qualname == "_WorkItem.run":
        return frame.f_locals.get("self")
    return None


def _submitted_function(item: object) -> object:
    if sys.version_info >= (3, 14):
        function, *_ = getattr(item, "task", [None])
        return function
    return getattr(item, "fn", None)


def _contexts(function: Any, wrappers_left: int) -> Iterator[Context]:
    """Yield the contexts that a submitted function may enter.

    Types are compared exactly, because ``isinstance`` would evaluate a program's lazy objects.
    """
    if type(function) is partial:
        function = function.func
    if type(function) is BuiltinMethodType and type(function.__self__) is Context:
        yield function.__self__
    elif type(function) is FunctionType and wrappers_left > 0:
        # Sentry and OpenTelemetry each wrap whatever is submitted to an executor in a closure.
        for cell in function.__closure__ or ():
            with suppress(ValueError):  # the variable has no value
                yield from _contexts(cell.cell_contents, wrappers_left - 1)
