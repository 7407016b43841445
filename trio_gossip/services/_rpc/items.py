"""The items of a streaming call: their framing and flow control, without I/O.

The items form one sequence of bytes, each after its length. So short items share a frame, and a
long one passes through the window in parts.

The handler and the reader may each run in another thread than the member. No lock is needed: data
crosses in a deque, and each count is written by one thread only.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import TYPE_CHECKING, Final, TypeAlias

from trio_gossip._model.errors import AnswerError
from trio_gossip.codec import DecodeError
from trio_gossip.services._rpc.window import STREAM_WINDOW_BYTES, WINDOW_BYTES_MAX, Window

if TYPE_CHECKING:
    from trio_gossip.services._rpc.channel import Channel
    from trio_gossip.services._rpc.window import WindowBudget

_LENGTH: Final = Struct("!I")

ToMember: TypeAlias = Callable[[Callable[[], object]], object]
"""Runs a function in the member's thread, now or soon."""


class _End(ABC):
    """An end of a stream, at which one task or thread may wait."""

    def __init__(self, item_max: int) -> None:
        self.is_closed = False
        self._item_max = item_max
        self._parts: deque[bytes] = deque()
        self._waiter: list[Callable[[], object]] = []
        """At most one callback. Of two threads that pop it from the list, only one gets it."""

    @abstractmethod
    def is_ready(self) -> bool:
        """Return whether the handler or reader at this end can go on without waiting."""

    def wait(self, callback: Callable[[], object]) -> None:
        """Call a function once, in either thread, when this end is ready or closed."""
        self._waiter = [callback]  # before the check, so that no wake-up is lost
        self._wake()

    def close(self) -> None:
        self.is_closed = True
        self._wake()

    def _wake(self) -> None:
        waiter = self._waiter  # first, or a check for an earlier wait could end a later one
        if waiter and (self.is_closed or self.is_ready()):
            try:
                callback = waiter.pop()
            except IndexError:  # the other thread was faster
                return
            callback()

    def _pop_parts(self) -> bytes:
        """Remove and join the parts that are queued now. The other thread may be adding more."""
        return b"".join([self._parts.popleft() for _ in range(len(self._parts))])


class Outlet(_End):
    """The handler's end of a stream. The handler calls ``put`` and ``wait``, the member the rest.

    Args:
        item_max: The maximum bytes of an item.
        due: The connection's outlets that have new items.
        flush: Sends the items of those outlets.
    """

    def __init__(
        self,
        number: int,
        item_max: int,
        channel: Channel,
        due: deque[Outlet],
        flush: Callable[[], None],
    ) -> None:
        super().__init__(item_max)
        self.number = number
        self._channel = channel
        self._due = due
        self._flush = flush
        self._is_due = False
        self._batches_needed = 0
        """The number of batches that the connection must write to complete the last ``flush``."""
        self._unsent = bytearray()
        # Totals in bytes: put by the handler, sent to the caller, and taken by its reader.
        self._produced = 0
        self._sent = 0
        self._read = 0
        self._limit = STREAM_WINDOW_BYTES
        """The total at which the reader's window ends."""
        self._pause_at = STREAM_WINDOW_BYTES
        """The total at which the handler has to wait, for the reader or for the connection."""

    def is_ready(self) -> bool:
        return self._produced < self._pause_at

    @property
    def is_window_full(self) -> bool:
        """Return whether the handler has to wait for the reader."""
        return self._produced >= self._limit

    @property
    def has_more(self) -> bool:
        """Return whether ``data_to_send`` has left bytes that fit the window."""
        return bool(self._unsent) and self._sent < self._limit

    def put(self, item: object, post: ToMember) -> bool:
        """Queue an item. Return False if the handler has to ``wait``, even after its last item.

        That last wait ensures that all items fit the window when the handler ends, so that they can
        be sent before its outcome. ``post`` leads from the handler's thread to the member's.
        """
        if not isinstance(item, bytes):
            raise TypeError(f"an item must be bytes, not {type(item).__name__}")
        if (size := len(item)) > self._item_max:
            raise ValueError(f"an item of {size} bytes is over the limit of {self._item_max} bytes")
        if self.is_closed:
            return False
        self._produced += _LENGTH.size + size
        self._parts.append(_LENGTH.pack(size) + item)
        if not self._is_due:  # a burst of items crosses to the member's thread only once
            self._is_due = True
            self._due.append(self)
            post(self._flush)
        return self.is_ready()

    def flush(self) -> None:
        """Pass the queued items to the connection now. Call this only in the member's thread."""
        self._flush()
        self._batches_needed = self._channel.batches
        if self._channel.has_data:  # the writer has yet to take them, in its next batch
            self._batches_needed += 1

    @property
    def is_written(self) -> bool:
        """Return whether the items of the last ``flush`` have reached the transport."""
        return self._channel.batches_written >= self._batches_needed

    def data_to_send(self, extra: int = 0) -> bytes:
        """Return the queued bytes that fit the initial window, and ``extra`` of a wider one."""
        self._is_due = False  # first, so that an item that misses this batch asks for another
        self._unsent += self._pop_parts()
        initial_room = max(self._read + STREAM_WINDOW_BYTES - self._sent, 0)
        room = min(initial_room + extra, self._limit - self._sent)
        data = bytes(self._unsent[:room])
        del self._unsent[: len(data)]
        self._sent += len(data)
        if self._pause_at < self._limit:
            # A wide window is for bytes under way. They must not pile up in this member.
            self._pause_at = min(self._limit, self._sent + STREAM_WINDOW_BYTES)
            self._wake()
        return data

    def on_read(self, total: int, window: int) -> None:
        """Record that the reader has taken ``total`` bytes, and allows ``window`` more."""
        # A report must be news, and the reader cannot have taken more than was sent.
        if not self._read < total <= self._sent:
            raise DecodeError("field")
        self._read = total
        self._limit = max(self._limit, total + min(window, WINDOW_BYTES_MAX))
        self._due.append(self)
        self._flush()


class Inlet(_End):
    """The reader's end of a stream. The reader calls ``take`` and ``wait``, the member the rest.

    Attributes:
        received: The bytes that have arrived. After the first, the call must not be retried.
        window: What the handler may send. Only the member's thread uses it.
    """

    def __init__(self, post: ToMember, item_max: int, budget: WindowBudget | None = None) -> None:
        super().__init__(item_max)
        self._post = post
        self.window = Window(budget)
        self.received = 0
        self._read = 0
        self._reported = 0
        """The total that the sender was last told has been read. Its window starts there."""
        self._has_delivered = False
        """Whether the reader has got items with its last report, or since."""
        self._report: Callable[[int], None] = lambda _: None
        """Tells the sender of the reader's progress. ``receive_data`` sets it."""
        self._partial = bytearray()
        """The bytes that have been taken, but do not make up a whole item yet."""
        self._error: Exception | None = None

    def is_ready(self) -> bool:
        return bool(self._parts)

    def receive_data(self, data: bytes, report: Callable[[int], None]) -> None:
        """Queue bytes for the reader. ``report`` tells their sender how many it has taken."""
        room = max(self._reported + STREAM_WINDOW_BYTES, self.window.limit) - self.received
        if not 0 < len(data) <= room:
            raise DecodeError("field")
        self.received += len(data)
        self._report = report
        if self._waiter:
            self.window.has_reader_waited = True
        if not self._parts:
            self.window.on_first_unread()
        self._parts.append(data)
        self._wake()

    def end(self, error: Exception | None) -> None:
        """Record the outcome of the call, unless it has one."""
        if not self.is_closed:
            self._error = error
            self.close()

    def release(self) -> None:
        """Give up a wide window, since the reader takes no more."""
        if self._reported:  # only a report widens it, so a short stream need not cross threads
            self._post(self.window.release)

    def discard(self) -> None:
        """Drop the unread bytes and the error. No ``take`` may overlap or follow this."""
        self._parts.clear()
        self._partial.clear()
        self._error = None  # once raised, its traceback refers to this object

    def take(self) -> list[bytes] | None:
        """Return the next batch of items. After the last, return None or raise the error."""
        is_closed = self.is_closed  # first, or the last items could arrive unseen
        data = self._pop_batch()
        self._partial += data
        self._read += len(data)
        items = self._split()
        # Report after half of the initial window, so that the sender can go on while the report
        # travels.
        if self._read - self._reported >= STREAM_WINDOW_BYTES // 2:
            self._reported = self._read
            missing = 0 if items else self._missing()
            self._post(partial(self._on_taken, self._read, missing, self._has_delivered))
            self._has_delivered = False
        if items:
            self._has_delivered = True
        if items or self._parts or not is_closed:
            return items
        self.release()
        if self._error is not None:
            raise self._error
        if self._partial:
            raise AnswerError("the stream ended in the middle of an item")
        return None

    def _on_taken(self, total: int, missing: int, is_after_items: bool) -> None:
        """Tell the window and the sender of the reader's progress, in the member's thread."""
        self.window.missing = missing
        if is_after_items:
            self.window.on_reader_back()
        self._report(total)

    def _missing(self) -> int:
        """Return the bytes that the incomplete item lacks, or 0 if its length is unknown."""
        if len(self._partial) < _LENGTH.size:
            return 0
        length: int = _LENGTH.unpack_from(self._partial)[0]
        return _LENGTH.size + length - len(self._partial)

    def _pop_batch(self) -> bytes:
        """Remove about one initial window of bytes.

        What is taken counts as read. Taking a whole wide window would double its memory, and
        splitting it into short items would block the loop.
        """
        if self.received - self._read <= STREAM_WINDOW_BYTES:
            return self._pop_parts()
        batch = bytearray()
        while self._parts and len(batch) < STREAM_WINDOW_BYTES:
            batch += self._parts.popleft()
        return bytes(batch)

    def _split(self) -> list[bytes]:
        """Remove the complete items from the front of ``_partial``, and return them."""
        data = self._partial
        items = list[bytes]()
        at = 0
        while (start := at + _LENGTH.size) <= len(data):
            (size,) = _LENGTH.unpack_from(data, at)
            if size > self._item_max:
                self._parts.append(b"")  # the reader must not sleep before it gets the error
                if items:  # deliver these first; the next `take` raises
                    break
                text = f"an item of {size} bytes is too large"
                raise AnswerError(f"{text}: message_bytes_max is {self._item_max} here")
            if start + size > len(data):
                break
            at = start + size
            items.append(bytes(data[start:at]))
        del data[:at]
        return items
