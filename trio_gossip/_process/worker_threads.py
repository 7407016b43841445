"""``trio.from_thread`` in a worker thread that ``trio.to_thread.run_sync`` has not started.

That function needs a task for each call, which would slow plain handlers down. It tells its thread
about the run through a private thread-local object, so this module fills in the same object. If a
version of trio lacks it, ``trio.from_thread`` raises its usual error about a foreign thread.
``trio.from_thread.run`` runs its function in the member's own loop, so that must not block.

The public way for such a thread is the argument ``trio_token``. But each handler would have to pass
it, and ``trio.from_thread.check_cancelled`` does not take it.

This module can go when trio can link a thread of ``trio.lowlevel.start_thread_soon`` to a run and
cancel its work, or when a task for each call no longer slows plain handlers down.
"""

from __future__ import annotations

import sys
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NoReturn

import trio

if TYPE_CHECKING:
    from collections.abc import Callable


def _find_parent_task_data() -> threading.local | None:
    found = getattr(sys.modules.get("trio._threads"), "PARENT_TASK_DATA", None)
    return found if isinstance(found, threading.local) else None


_PARENT_TASK_DATA: Final = _find_parent_task_data()


class LinkToRun:
    """What one call in a worker thread knows of the trio run in which this object is created."""

    __slots__ = ("_cancel_register", "_token")

    def __init__(self) -> None:
        self._cancel_register: list[Callable[[], NoReturn] | None] = [None]
        self._token: trio.lowlevel.TrioToken | None
        try:
            self._token = trio.lowlevel.current_trio_token()
        except RuntimeError:  # there is no run to reach
            self._token = None

    def cancel(self) -> None:
        """Make ``trio.from_thread.check_cancelled`` raise in the call from now on."""
        self._cancel_register[0] = _raise_cancelled

    def attach(self) -> None:
        """Let the calling thread use ``trio.from_thread``, until it calls :meth:`detach`."""
        if self._token is not None and _PARENT_TASK_DATA is not None:
            data = _PARENT_TASK_DATA.__dict__  # once, since each access to a thread-local is slow
            data["token"] = self._token
            data["cancel_register"] = self._cancel_register
            # No task waits for the thread, so trio has to run its requests in system tasks.
            data["abandon_on_cancel"] = True

    def detach(self) -> None:
        """Unlink the calling thread, which trio's cache may next give to any other work."""
        if _PARENT_TASK_DATA is not None:
            _PARENT_TASK_DATA.__dict__.clear()


def _raise_cancelled() -> NoReturn:
    """Raise ``trio.Cancelled``, which has no public constructor."""
    create: Any = getattr(trio.Cancelled, "_create", None)
    with suppress(TypeError):  # a later trio may lack the constructor, or take other arguments
        raise create(source="explicit")
    raise RuntimeError("the call has been cancelled")  # this stops the handler just as well
