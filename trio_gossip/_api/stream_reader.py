"""The caller's end of a streaming call, which is the same on trio, asyncio and threads."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import operator
import threading
from collections import deque
from typing import TYPE_CHECKING, Any, Self

from trio_gossip._model.errors import AnswerError, LocalProtocolError
from trio_gossip._util.real_clock import monotonic
from trio_gossip._util.time_slice import TimeSlice

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._api.typed.declarations import BaseCall
    from trio_gossip.services._rpc.items import Inlet


class _StreamReader:
    """The items of one stream. They are decoded in the task or thread that reads them.

    Args:
        inlet: Where the member puts the items.
        call: The declaration, or None for bytes.
        pause: Suspends the reading task or thread. It is given ``Inlet.wait``, registers a wake-up
            callback with that method, and returns once the inlet has called the callback.
        cancel: Cancels the call.
        on_unfit: Called with the call's name if an item does not fit its type.
    """

    def __init__(
        self,
        inlet: Inlet,
        call: BaseCall[Any, Any] | None,
        pause: Callable[[Any], Any],
        cancel: Callable[[], None],
        on_unfit: Callable[[str], None],
    ) -> None:
        self._inlet = inlet
        self._call = call
        self._pause = pause
        self._cancel = cancel
        self._on_unfit = on_unfit
        self._batch: deque[bytes] = deque()
        self._error: Exception | None = None
        self._waiting = threading.Lock()
        self._slice = TimeSlice()

    def close(self) -> None:
        """Cancel the call, and drop the unread items."""
        self._fail(LocalProtocolError("a stream can only be read inside its block"))
        # Another thread may be in the middle of a read, and must not see a part of the bytes.
        if self._waiting.acquire(blocking=False):
            try:
                self._inlet.discard()
            finally:
                self._waiting.release()

    def _fail(self, error: Exception) -> None:
        """Cancel the call, and make every further read raise ``error``."""
        self._error = error  # kept, so that a further read cannot take the stream for complete
        self._batch.clear()
        self._cancel()
        self._inlet.release()

    def _begin_wait(self) -> None:
        """Become the stream's only waiting reader. The caller releases ``_waiting``."""
        if not self._waiting.acquire(blocking=False):  # an inlet wakes only its last waiter
            raise LocalProtocolError("another task or thread is already reading this stream")

    def _take(self, end: type[Exception]) -> None:
        """Take the items that have arrived. After the last, raise the call's error or ``end``."""
        if self._error is not None:
            raise self._error
        try:
            batch = self._inlet.take()
        except AnswerError as error:
            # An exception that the declaration lists reaches the caller as itself.
            raise (self._call._as_declared(error) if self._call else error) from None
        if batch is None:
            raise end
        self._batch.extend(batch)

    def _pop(self) -> Any:
        """Decode and return the next item. One that cannot be decoded ends the stream."""
        item = self._batch.popleft()
        try:
            return self._call._load_response(item, self._on_unfit) if self._call else item
        except Exception as error:
            self._fail(error)
            raise


class AsyncItems(_StreamReader):
    """The items of a stream, for a task. A cancelled read loses no item."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        if self._batch and monotonic() >= self._slice.check_at and self._slice.check_spent():
            await self._pause(operator.call)  # a pause that ends at once, on either kind of loop
        while not self._batch:
            self._begin_wait()
            try:
                await self._pause(self._inlet.wait)  # for each batch, so that other tasks run
                self._take(StopAsyncIteration)
            finally:
                self._waiting.release()
        if self._call is None:  # a measured fast path: bytes need no decoding
            return self._batch.popleft()
        return self._pop()


class BlockingItems(_StreamReader):
    """The items of a stream, for a thread. A read that times out loses no item."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        while not self._batch:
            self._begin_wait()
            try:
                self._pause(self._inlet.wait)
                self._take(StopIteration)
            finally:
                self._waiting.release()
        return self._pop()
