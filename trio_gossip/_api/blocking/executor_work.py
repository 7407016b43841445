"""The threads that a job's function has left behind on asyncio.

A cancelled task abandons the thread of ``asyncio.to_thread``, and nothing refers to that work any
more but the thread itself. So it is looked for in the stacks of the executors' threads.
"""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import sys
from concurrent.futures import Future
from contextvars import Context
from traceback import walk_stack
from typing import TYPE_CHECKING, Any

from trio_gossip._runtime.jobs.run import CURRENT_JOB

if TYPE_CHECKING:
    from trio_gossip._runtime.jobs.run import JobRun


def find_executor_work(run: JobRun) -> list[Future[Any]]:
    """Return the unfinished calls of ``asyncio.to_thread`` of a run that has timed out."""
    found: list[Future[Any]] = []
    for top in sys._current_frames().values() if run._has_timed_out else ():
        for frame, _ in walk_stack(top):
            is_executor = frame.f_globals.get("__name__") == "concurrent.futures.thread"
            if is_executor and frame.f_code.co_qualname == "_WorkItem.run":
                item: Any = frame.f_locals["self"]
                call = item.fn if hasattr(item, "fn") else item.task[0]  # from Python 3.14
                context = getattr(getattr(call, "func", None), "__self__", None)
                if isinstance(context, Context) and context.get(CURRENT_JOB) is run:
                    found.append(item.future)
    return found
