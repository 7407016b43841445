"""The base classes of the async iterators that the application reads."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, Generic, Protocol, Self, TypeVar

import trio

from trio_gossip._runtime.callbacks import ThreadGuard

Item = TypeVar("Item")


class _Waiting(Protocol):
    """A buffer of unread items."""

    def __len__(self) -> int: ...

    def clear(self) -> None: ...


class Closing(ABC):
    """An async iterator that is closed at the end of a ``with`` block.

    It must have no ``__aenter__``, even for a better error: libraries such as svcs look for that
    method to choose between ``with`` and ``async with``.
    """

    def __aiter__(self) -> Self:
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @abstractmethod
    def close(self) -> None:
        """End the iteration."""


class BufferedIterator(Closing, Generic[Item]):
    """A sync context manager and an async iterator over the items published while it is open.

    A cancelled read consumes no item. Iteration can resume afterwards, also in another task.

    Args:
        waiting: The buffer that ``_pop_buffered`` reads. It is empty when there is nothing to read.
        removed: Called with the iterator each time that it is closed. The registry behind this
            callback must hold only a weak reference, so that an abandoned iterator is released.
    """

    def __init__(self, waiting: _Waiting, removed: Callable[[Any], None]) -> None:
        self._unread = waiting
        self._removed = removed
        self._closed = False
        self._arrived = trio.lowlevel.ParkingLot()
        self._readers: dict[object, Callable[[], None]] = {}
        """Each is called once, at the next item or at the end. Any thread may add one."""
        self._own_thread = ThreadGuard()

    def close(self) -> None:
        """End the iteration and discard the unread items."""
        self._unread.clear()
        self.end()
        self._removed(self)

    def end(self) -> None:
        """Mark the end of the items. Buffered items can still be read."""
        self._closed = True
        self._arrived.unpark_all()
        self._wake()

    async def __anext__(self) -> Item:
        self._own_thread.check()
        await trio.lowlevel.checkpoint()
        while not self._unread:
            if self._closed:
                raise StopAsyncIteration
            await self._arrived.park()
        return self._pop_buffered()

    def _wake(self) -> None:
        """Wake one task, and all readers in other threads, because an item was added."""
        self._arrived.unpark()
        if self._readers:
            # Iterate over a copy, because another thread may add a reader meanwhile.
            for reader in list(self._readers):
                self._readers.pop(reader)()

    @abstractmethod
    def _pop_buffered(self) -> Item:
        """Remove and return the next item. The buffer is not empty."""
