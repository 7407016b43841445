"""Repeated cancellation of a job's function on asyncio, where one cancellation can get lost.

The public ways fail:

* One ``Task.cancel()`` raises once. The function may catch that, and ``asyncio.wait_for`` of Python
  3.11 drops it if the result is ready too. The function would then run on, and keep the job.
* ``Task.cancel()`` at intervals also interrupts a ``finally`` block that awaits something.
* ``Task.cancelling()`` counts requests, so it is the same during cleanup as after a swallowed
  cancellation.

A function that is cleaning up must not be interrupted, and one that has swallowed the cancellation
must be. The exception tells them apart: it exists while a ``finally`` or ``except`` block handles
it, and is freed once it has been swallowed.

Before Python 3.11.3, an ``asyncio.timeout()`` that expires in a cleanup raises ``CancelledError``,
so a cleanup has to limit its waits with ``asyncio.wait_for()``.

The immediate repeat, with ``_asyncio_future_blocking``, is there for Python 3.11's ``wait_for``.
The whole module can go when asyncio tells whether a task is still handling its cancellation, or
keeps a task cancelled outside of shielded cleanup, as trio does.
"""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import asyncio
import weakref
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, TypeVar

from trio_gossip._util.coroutine_proxy import CoroutineProxy

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

Result = TypeVar("Result")

RECANCEL_SECONDS: Final = 1.0
"""Seconds after which a job's function that has swallowed its cancellation is cancelled again."""


class Recancelled(CoroutineProxy[Result]):
    """A job's function in the current asyncio task."""

    def __init__(
        self, coroutine: Coroutine[Any, Any, Result], is_stopping: Callable[[], bool]
    ) -> None:
        super().__init__(coroutine)
        task = asyncio.current_task()
        assert task is not None, "the function has a task of its own"
        self._task = task
        self._is_stopping = is_stopping
        self._delivered: weakref.ref[BaseException] | None = None
        """The cancellation that the function has got, or None before it and before a repeat."""
        self._is_repeat = False

    def throw(self, error: BaseException, *_: object) -> Any:
        """Raise an error in the function, and keep track of a cancellation of the run."""
        is_stop = isinstance(error, asyncio.CancelledError) and self._is_stopping()
        # Other cancellations are the function's own business, such as those of its timeouts.
        if not is_stop or self._delivered is not None:
            return self._coroutine.throw(error)
        awaited = self._deliver(error.args)
        if self._is_repeat and self._is_swallowed:
            # On a busy queue, `wait_for` of Python 3.11 swallows every cancellation that takes a
            # pass of the loop to arrive. So the next one is raised at once. The task never sees
            # the future that the function was about to wait for, so do its part here.
            if asyncio.isfuture(awaited):
                awaited._asyncio_future_blocking = False
                awaited.cancel()
            awaited = self._deliver(error.args)
        self._task.get_loop().call_later(RECANCEL_SECONDS, self._check, self._delivered)
        return awaited

    def _deliver(self, args: tuple[Any, ...]) -> Any:
        """Raise a new cancellation in the function, and return what the function awaits next."""
        # The error is popped from a list, because a variable of this frame would keep it alive.
        errors = [asyncio.CancelledError(*args)]
        self._delivered = weakref.ref(errors[0])
        return self._coroutine.throw(errors.pop())

    @property
    def _is_swallowed(self) -> bool:
        return self._delivered is not None and self._delivered() is None

    def _check(self, delivered: object) -> None:
        """Cancel the function again if it has swallowed ``delivered``, or else check later."""
        # A newer cancellation has a timer of its own.
        if self._task.done() or delivered is not self._delivered:
            return
        if self._is_swallowed:
            self._cancel()
        else:
            self._task.get_loop().call_later(RECANCEL_SECONDS, self._check, delivered)

    def _cancel(self) -> None:
        self._delivered = None
        self._is_repeat = True
        self._task.cancel()

    def cancel_from_thread(self) -> None:
        """Cancel the function again, even if it is cleaning up."""
        with suppress(RuntimeError):  # the loop is closed
            self._task.get_loop().call_soon_threadsafe(self._cancel)
