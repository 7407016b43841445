"""Proxies of the iterators that live in the member's thread."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import asyncio
import math
import threading
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Generic, Self, TypeVar, cast

from trio_gossip._api.blocking.bridge import PendingCall
from trio_gossip._api.blocking.thread_result import ThreadResult
from trio_gossip._model.errors import ClusterStoppedError, GossipError, LocalProtocolError
from trio_gossip._model.events import Event
from trio_gossip._process.program_end import PROGRAM
from trio_gossip._runtime.iterator import Closing
from trio_gossip._util.exports import named_in_errors
from trio_gossip._util.real_clock import monotonic
from trio_gossip._util.time_slice import TimeSlice

if TYPE_CHECKING:
    from trio_gossip._api.blocking.backends import Backend
    from trio_gossip._api.blocking.thread import ClusterThread
    from trio_gossip._model.members import Member

Item = TypeVar("Item")

BATCH: Final = 64
"""Number of events fetched in one batch, because a thread switch costs more than an event."""


class Proxy:
    """The base class of proxies for objects that live in the member's thread."""

    def __init__(self, thread: ClusterThread, inside: Any, backend: Backend) -> None:
        self._thread = thread
        self._inside = inside
        self._backend = backend

    def __repr__(self) -> str:
        return repr(self._inside)


class IteratorProxy(Proxy, Closing):
    """The base class of proxies that are iterators and context managers."""

    def __init__(self, thread: ClusterThread, inside: Any, backend: Backend) -> None:
        super().__init__(thread, inside, backend)
        self._loop_began = math.inf
        """When a ``for`` loop began. A long loop does not keep an ending program alive."""
        self._slice = TimeSlice()

    def __iter__(self) -> Self:
        self._loop_began = monotonic()
        return self

    def close(self) -> None:
        """Close the iterator in the member's thread."""
        with suppress(LocalProtocolError, RuntimeError):  # already stopped, or in a forked child
            self._thread.soon(self._inside.close)


class BlockingReading(IteratorProxy, Generic[Item]):
    """An iterator and context manager that several threads may share.

    A wait that times out or is cancelled does not consume an item.
    """

    def __init__(self, thread: ClusterThread, inside: Any, backend: Backend) -> None:
        super().__init__(thread, inside, backend)
        self._fetched: deque[Item] = deque()
        """The items that the member's thread has handed over, for any thread to read."""
        self._fetching = 0
        """The number of tasks that are waiting for an item, one for each waiting reader."""
        self._handing_over = threading.RLock()  # reentrant, since a signal handler may read
        """Held while items move to ``_fetched``. At the member's end, the readers move them."""

    def _pop(self) -> Item | None:
        self._thread.check_process()
        try:
            return self._fetched.popleft()
        except IndexError:
            return None

    async def _fetch(self) -> None:
        """Fetch the next items, in the member's thread. They are kept if the reader gives up."""
        if self._fetched:  # another thread has fetched in the meantime
            return
        self._fetching += 1
        try:
            self._fetched.append(await self._inside.__anext__())
        finally:
            self._fetching -= 1
        # If other readers are waiting, taking the whole burst here would leave them asleep.
        if not self._fetching:
            self._pop_waiting()

    def _start(self) -> PendingCall[None]:
        """Start a call that ends when there may be an item to pop."""
        return self._thread.start(self._fetch)

    def _pop_waiting(self) -> bool:
        """Hand over a batch of the items that have arrived. Return whether there is any to read."""
        with self._handing_over:
            while self._inside._unread and len(self._fetched) < BATCH:
                self._fetched.append(self._inside._pop_buffered())
            # Other readers may have taken the whole batch already, although more items follow it.
            return bool(self._fetched or self._inside._unread)

    def __next__(self) -> Item:
        self._backend.check("for", is_async=False)
        if PROGRAM.is_ending:
            PROGRAM.continue_loop(self._loop_began)
        while (item := self._pop()) is None:
            try:
                self._backend.wait("anext", self._start)
            except (StopAsyncIteration, LocalProtocolError):
                if not self._pop_waiting():  # the member has stopped, and hands over no more
                    raise StopIteration from None
        return item

    async def __anext__(self) -> Item:
        self._backend.check("for", is_async=True)
        if self._fetched and self._slice.check_spent():
            await asyncio.sleep(0)  # before an item is taken, so that a cancellation loses none
        while (item := self._pop()) is None:
            try:
                await self._backend.wait("anext", self._start)
            except (StopAsyncIteration, LocalProtocolError):
                if not self._pop_waiting():
                    raise StopAsyncIteration from None
        return item

    def close(self) -> None:
        """Stop iterating, and drop the unread items."""
        self._fetched.clear()
        super().close()

    __del__ = close  # an abandoned loop must not apply backpressure to senders


class WokenReading(BlockingReading[Item]):
    """A reader that waits without a task, and without waking the member's thread.

    Whoever owns the iterator must end it when the member stops, because no task is cancelled then.
    """

    def _start(self) -> PendingCall[None]:
        thread = self._thread
        inside = self._inside
        future: ThreadResult[None] = ThreadResult()

        def deliver() -> None:
            # The iteration ends only when the iterator is closed and its last item has been read.
            if self._pop_waiting() or not inside._closed:
                future.set_result(None)
            else:
                future.set_exception(StopAsyncIteration())

        def withdraw() -> None:
            if inside._readers.pop(future, None):  # otherwise `deliver` has completed the future
                future.set_exception(ClusterStoppedError())

        def cancel() -> None:
            thread.soon_if_running(withdraw)

        thread.check_running()
        inside._readers[future] = deliver  # before the check, so that no item is missed
        if inside._unread or self._fetched or inside._closed:  # there is nothing to wait for
            thread.soon(inside._wake)
        return PendingCall(future, cancel, future.discard_error)


@named_in_errors("Subscription")
class BlockingEvents(BlockingReading[Event]):
    """The proxy of a :class:`Subscription`."""

    def _pop(self) -> Event | None:
        """Pop a fetched event, and report the progress to the member."""
        event = super()._pop()
        if event is not None:
            is_sender_waiting = self._inside._record_read()
            if is_sender_waiting:
                self._thread.soon_if_running(self._pop_one)
        return event

    def _pop_one(self) -> None:
        """Make room for a message whose sender would otherwise wait for a whole batch."""
        with self._handing_over:
            if self._inside._unread and not self._fetching and len(self._fetched) < BATCH:
                self._fetched.append(self._inside._pop_buffered())

    @property
    def members(self) -> tuple[Member, ...]:
        """Return the alive and suspect members at the time of subscribing."""
        return cast("tuple[Member, ...]", self._inside.members)

    @property
    def version(self) -> int:
        """Return the version of the membership table at the time of subscribing."""
        return cast("int", self._inside.version)


@named_in_errors("Replies")
class BlockingReplies(WokenReading[tuple[str, bytes]]):
    """The proxy of :class:`Replies`, which yields member names and responses.

    It takes them straight from the member's queue, so that reading never wakes the member's thread.
    """

    def __init__(self, thread: ClusterThread, inside: Any, backend: Backend) -> None:
        super().__init__(thread, inside, backend)
        self._fetched = inside._answers

    def _pop_waiting(self) -> bool:
        """Return whether there is a response to read. None has to be handed over."""
        return bool(self._fetched)

    def _start(self) -> PendingCall[None]:
        if self._inside._closed:  # the caller looks once more for the last responses
            raise StopAsyncIteration
        return super()._start()

    def close(self) -> None:
        """Stop iterating, and drop the unread responses."""
        if self._inside._closed:  # the member's thread has nothing to end
            self._fetched.clear()
        else:
            super().close()

    __del__ = close

    @property
    def missing(self) -> dict[str, GossipError | None]:
        """Return the members without a response, each with its error or None if it is pending."""
        return self._thread.read(lambda: dict(self._inside.missing))
