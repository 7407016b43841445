"""Execution of a program's plain handlers in worker threads, for the member's thread."""

from __future__ import annotations

from enum import Enum, auto
from inspect import iscoroutine
from typing import TYPE_CHECKING, Any

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._process.django_caches import call_with_own_caches
from trio_gossip._process.django_connections import releasing_connections
from trio_gossip._process.worker_threads import LinkToRun
from trio_gossip._runtime.rpc.foreign import ForeignCall, ForeignFunction, as_exception
from trio_gossip._runtime.rpc.handler_context import RUNNING, Variables, keep_slot, set_variables

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextvars import Context

    from trio_gossip._api.blocking.mailbox import Post
    from trio_gossip._api.blocking.work_queue import WorkQueue


@attrs.frozen(eq=False)
class ThreadFunction(ForeignFunction):
    """A plain handler of the program. Each call runs in a worker thread of trio's cache.

    The handler's slots limit the number of threads, because each thread holds one until it returns.
    """

    function: Callable[..., Any]
    variables: Variables
    to_member: Post
    queue: WorkQueue

    @property
    def is_available(self) -> bool:
        """Return True. A thread that cannot be started is the error of that one call."""
        return True

    def start(
        self,
        context: Context,
        on_end: Callable[[], None],
        *args: Any,
        check: Callable[[], None] | None = None,
    ) -> ForeignCall:
        call = _ThreadCall(self, context, on_end, args, check)
        self.queue.submit(call)
        return call


class _State(Enum):
    """The state of a call. Only the member's thread changes it."""

    RUNNING = auto()
    RETURNED = auto()
    """The thread's outcome has arrived before any cancellation."""
    CANCELLED = auto()
    """The call was cancelled, and its end is about to be reported."""
    ABANDONED = auto()
    """The end of the cancelled call has been reported. The thread's outcome is dropped."""


class _ThreadCall(ForeignCall):
    """A call in a worker thread, whose end is reported to the member's thread.

    A thread cannot be cancelled. So a cancelled call ends at once, and only its slot stays occupied
    until the thread returns.
    """

    def __init__(
        self,
        owner: ThreadFunction,
        context: Context,
        on_end: Callable[[], None],
        args: tuple[Any, ...],
        check: Callable[[], None] | None,
    ) -> None:
        self._owner = owner
        self._context = context
        self._args = args
        self._check = check
        self._state = _State.RUNNING
        self._on_end = on_end
        self._release_slot: Callable[[], None]  # set when the call is abandoned
        self._value: Any = None
        self._error: BaseException | None = None
        self._link = LinkToRun()

    def _post(self, callback: Callable[[], None]) -> bool:
        try:
            self._owner.to_member(callback)
        # The member has stopped, or belongs to the parent process.
        except (LocalProtocolError, RuntimeError):
            return False
        return True

    # -- in the member's thread ---------------------------------------------------------

    @property
    def has_outcome(self) -> bool:
        return self._state is _State.RETURNED

    def result(self) -> Any:
        if self._error is None:
            return self._value
        try:
            raise as_exception(self._error)
        finally:
            self._error = None  # its traceback refers to this object

    def cancel(self) -> None:
        if self._state is _State.RUNNING:
            self._state = _State.CANCELLED
            self._link.cancel()
            self._post(self._abandon)  # later, because the server is in the middle of cancelling

    async def wait_ended(self) -> None:
        self._abandon()  # nothing waits for a thread

    def _abandon(self) -> None:
        """End a cancelled call, and pass its slot on to its thread."""
        if self._state is not _State.CANCELLED:
            return
        self._state = _State.ABANDONED
        # The worker may be inside the context, which can then be read but not entered.
        slots, handler = self._context[RUNNING]
        # The call frees its own slot in this same step, so no request sees two slots occupied.
        self._release_slot = keep_slot(slots, handler)
        self._on_end()

    def _on_thread_end(self) -> None:
        if self._state is _State.RUNNING:
            self._state = _State.RETURNED
            self._on_end()
            return
        self._abandon()  # this report may have been queued before the cancellation
        self._error = None  # its traceback refers to this object
        self._release_slot()

    # -- for the queue; see `Work` ------------------------------------------------------

    def run(self) -> None:
        # A cancellation just after this check finds the function running, like any later one.
        if self._state is not _State.RUNNING:
            return
        self._link.attach()
        try:
            self._value = self._context.run(self._call_function)
        except BaseException as error:
            self._error = error
        self._link.detach()

    def _call_function(self) -> Any:
        if self._check is not None:
            self._check()
        function = self._owner.function
        set_variables(self._owner.variables)
        with releasing_connections():
            value = call_with_own_caches(function, *self._args)
        if iscoroutine(value):
            value.close()  # or Python would also warn that it was never awaited
            raise TypeError(f"{function!r} must be a plain function, but it returned a coroutine")
        return value

    def fail(self, error: RuntimeError) -> None:
        self._error = error

    def report(self) -> bool:
        return self._post(self._on_thread_end)
