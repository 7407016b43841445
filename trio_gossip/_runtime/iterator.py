"""What iterations for the application have in common: the reader waits; and they end."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from types import TracebackType
from typing import Any, Generic, Protocol, Self, TypeVar

import trio

from trio_gossip._runtime.callbacks import ThreadGuard

Item = TypeVar("Item")


class _Waiting(Protocol):
    """What was not read yet."""

    def __len__(self) -> int: ...

    def clear(self) -> None: ...


class BufferedIterator(ABC, Generic[Item]):
    """A sync context manager and an async iterator over what is published meanwhile.

    An iteration that is cancelled has taken nothing. It may go on, also in another task.

    Args:
        waiting: where :meth:`_take` takes from; it is empty when there is nothing to read.
        removed: called with it when it is closed, also more than once. Code that keeps it for that
            must not keep the iteration alive: one that nobody can read any more is to end.
    """

    def __init__(self, waiting: _Waiting, removed: Callable[[Any], None]) -> None:
        self._unread = waiting
        self._removed = removed
        self._closed = False
        self._arrived = trio.lowlevel.ParkingLot()
        self._own_thread = ThreadGuard()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Stop; what was not read is dropped."""
        self._unread.clear()
        self.end()
        self._removed(self)

    def end(self) -> None:
        """No more will come; what waits can still be read."""
        self._closed = True
        self._arrived.unpark_all()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Item:
        self._own_thread.check()
        await trio.lowlevel.checkpoint()
        while not self._unread:
            if self._closed:
                raise StopAsyncIteration
            await self._arrived.park()
        return self._pop_buffered()

    def _wake(self) -> None:
        """There is one more to read."""
        self._arrived.unpark()

    @abstractmethod
    def _pop_buffered(self) -> Item:
        """The next one; there is one."""
