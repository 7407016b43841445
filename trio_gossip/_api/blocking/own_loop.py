"""The blocking view of an asyncio program's member, when it is called in that member's own loop.

Such a call holds up the loop, and with it the member's async handlers. So it can never end if it
waits for one of them. In that case it raises, and in every other it works and logs one warning.

* A call of ``ask`` or its variants is checked before each attempt, so its handler never starts.
* A stream or ``ask_all`` may be opened in one thread and read in another, and ``ask_all`` also has
  the responses of other members. So these are checked while a read waits.

An indirect deadlock is not detected, as when another member's handler calls back to this one.
"""

# This module is a part of ClusterThread, and reads its driver.
# pyright: reportPrivateUsage=false

from __future__ import annotations

import asyncio
import math
import weakref
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from trio_gossip._api.blocking.backends import Backend, ThreadBackend
from trio_gossip._api.blocking.loop_function import LoopFunction
from trio_gossip._model.errors import LocalProtocolError, QuestionRefusedError
from trio_gossip._process.program_end import PROGRAM
from trio_gossip._util.logs import get_logger
from trio_gossip._util.real_clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from trio_gossip._api.blocking.bridge import PendingCall, ThreadBridge
    from trio_gossip._api.blocking.direct_calls import DirectCall
    from trio_gossip._api.blocking.mailbox import Post
    from trio_gossip._api.blocking.thread import ClusterThread
    from trio_gossip._process.program_end import Waitable
    from trio_gossip._runtime.driver import Driver
    from trio_gossip._runtime.rpc.context import Attempt
    from trio_gossip.services._rpc.slots import Handler

R = TypeVar("R")

logger = get_logger("trio_gossip.outside.thread")

_CHECK_SECONDS: Final = 0.05
"""Interval in seconds at which a read that holds up the loop checks whether it can still end."""

_warned: Final[weakref.WeakSet[ClusterThread]] = weakref.WeakSet()
"""The members that have logged their warning."""

_IS_DELIBERATE: Final = ContextVar("the library itself holds up the loop", default=False)


def blocking_backend(thread: ClusterThread, timeout: float | None = None) -> ThreadBackend:
    """Return the backend for a blocking view of a member."""
    if thread.loop is None:
        return ThreadBackend(timeout, thread.watch.on_overdue)
    return _ViewBackend(thread, timeout)


@contextmanager
def blocking_deliberately() -> Generator[None]:
    """Log no warning for the calls in this block, which the program cannot avoid."""
    before = _IS_DELIBERATE.set(True)
    try:
        yield
    finally:
        _IS_DELIBERATE.reset(before)


class _Reading(NamedTuple):
    """The call whose items or responses a backend waits for; see :meth:`Backend.for_reading`."""

    method: str
    name: str
    awaited_members: Callable[[], set[str]]


class _NeedsLoopError(LocalProtocolError):
    """An attempt would go to a handler in the loop that its caller holds up."""


class _ViewBackend(ThreadBackend):
    """The backend for threads, on a member whose handlers may run in an event loop."""

    def __init__(
        self, thread: ClusterThread, timeout: float | None, reading: _Reading | None = None
    ) -> None:
        super().__init__(timeout, thread.watch.on_overdue)
        self._thread = thread
        self._reading = reading

    def for_reading(
        self, method: str, name: str, awaited_members: Callable[[], set[str]]
    ) -> Backend:
        return _ViewBackend(self._thread, self._timeout, _Reading(method, name, awaited_members))

    def wait(self, name: str, start: Callable[[], PendingCall[R]]) -> R:
        if self._is_in_loop():
            self._warn_once(name)
        return super().wait(name, start)

    def wait_direct(self, name: str, call: DirectCall, thread: ThreadBridge) -> bytes:
        if not self._is_in_loop():
            return super().wait_direct(name, call, thread)
        self._warn_once(name)
        check = partial(_check_attempt, thread._driver)
        try:
            return super().wait(name, partial(call.start, thread, check))
        except _NeedsLoopError:
            method = name.removeprefix("Cluster.")
            raise _freeze_error(method, f"await cluster.{method}(...)") from None

    def pause(self, register: Post) -> None:
        if self._is_in_loop():
            self._warn_once("reading a stream")
        super().pause(register)

    def _result_of(self, future: Waitable[R]) -> R:
        reading = self._reading
        if reading is None or not self._is_in_loop():
            return super()._result_of(future)
        end = math.inf if self._timeout is None else monotonic() + self._timeout
        while True:
            try:
                return PROGRAM.wait_for_result(future, min(_CHECK_SECONDS, end - monotonic()))
            except TimeoutError:
                if future.done():  # the error may be the call's own
                    return future.result()
                if monotonic() >= end:
                    raise
            is_stuck = self._thread.call(_awaits_only_loop, self._thread._driver, reading)
            if is_stuck and not future.done():
                raise _freeze_error(reading.method, f"async with cluster.{reading.method}(...)")

    def _is_in_loop(self) -> bool:
        try:
            return asyncio.get_running_loop() is self._thread.loop
        except RuntimeError:
            return False

    def _warn_once(self, what: str) -> None:
        if self._thread in _warned or _IS_DELIBERATE.get():
            return
        _warned.add(self._thread)
        logger.warning(
            "a blocking view holds up its member's event loop (%s), and with it all async handlers"
            " and jobs: await the method of the member itself, or use the view in"
            " asyncio.to_thread; repeats are not logged",
            what,
        )


def _freeze_error(method: str, awaitable_way: str) -> RuntimeError:
    return RuntimeError(
        f"{method} on a blocking view would freeze this event loop, because its handler has to run"
        f" in the same loop: use '{awaitable_way}' on the member itself, or use the view in"
        " asyncio.to_thread"
    )


# -- in the member's thread -------------------------------------------------------------


def _handler_in_loop(driver: Driver, name: str) -> Handler | None:
    """Return this member's handler of a name, unless it has none or runs it in a thread."""
    handler = driver.features.rpc_server.by_name.get(name)
    if handler is not None and isinstance(handler.call, LoopFunction):
        return handler
    return None


def _check_attempt(driver: Driver, attempt: Attempt) -> None:
    """Keep an attempt from a handler in this member's loop.

    A call that this member would refuse can still succeed at another. The refusal is raised here,
    because the member may be willing by the time that a request arrives.
    """
    if attempt.member != driver.config.name:
        return
    handler = _handler_in_loop(driver, attempt.name)
    if handler is None or handler.is_stream:  # the member refuses `ask` for a handler that yields
        return
    server = driver.features.rpc_server
    lacks_data = server.is_catching_up or not server.has_lease()
    if (attempt.is_for_owner and lacks_data) or (attempt.has_choice and not server.is_ready):
        raise QuestionRefusedError(f"{attempt.member} is not ready", reason="not ready")
    # No slot becomes free while the loop is held up, so only another member could end a wait.
    waits_only_here = attempt.waits_for_slot and not attempt.has_choice
    if not handler.free and not waits_only_here:
        text = f"{attempt.member} is busy with {attempt.name!r}"
        raise QuestionRefusedError(text, reason="busy")
    raise _NeedsLoopError("the handler runs in the event loop that its caller holds up")


def _awaits_only_loop(driver: Driver, reading: _Reading) -> bool:
    """Return whether nothing but a handler in this member's loop could end a read."""
    if reading.awaited_members() != {driver.config.name}:
        return False
    handler = _handler_in_loop(driver, reading.name)
    # A handler without any call has not accepted this one, whose refusal may be on its way.
    return any(
        call.handler is handler
        for connection in driver.features.rpc_server.connections
        for call in connection.calls.values()
    )
