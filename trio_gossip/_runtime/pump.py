"""The reader and writer tasks that connect a sans-IO channel (RPC, messages, topics) to a stream.

The writer batches frames. The reader applies backpressure: it stops reading while too many frames
wait to be written.
"""

from __future__ import annotations

import math
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from trio_gossip._model.failures import DialFailure, describe_dial_failure
from trio_gossip._process.poller import current_poller
from trio_gossip._runtime.bursts import BURST_BYTES, BurstStream, as_burst_stream
from trio_gossip._runtime.tcp_info import count_arrivals
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec.messages import ServiceRequest
from trio_gossip.services._rpc.channel import encode_life
from trio_gossip.transport import (
    classify_dial_error,
    receive_next,
    receive_nowait,
    send_nowait,
    stream_descriptor,
    watch_stream,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip.services._rpc.channel import Channel
    from trio_gossip.services._topics.wire import TopicChannel

WRITE_BYTES: Final = 64 * 1024
"""Bytes that the peer has to read within ``floor_stalled`` seconds, or the connection is closed."""

READ_BYTES: Final = 16 * 1024
"""Maximum bytes requested from a stream in one read, besides the rest of a frame in progress. That
bounds the number of frames that one read yields.
"""

LONG_READ_BYTES: Final = 256 * 1024
"""Maximum bytes of a frame in progress that one read requests."""

STREAM_ERRORS: Final = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.TooSlowError,
)
"""The errors of a stream that cannot be opened, or breaks."""


class Ending(NamedTuple):
    """The reason why a dial has failed or a connection has ended. The text is only for people."""

    failure: DialFailure
    text: str
    is_protocol_error: bool = False

    @classmethod
    def of(cls, failure: DialFailure) -> Ending:
        """Return the ending for a failure without further details."""
        return cls(failure, describe_dial_failure(failure))

    @classmethod
    def from_error(cls, error: BaseException) -> Ending:
        """Return the ending for one of the :data:`STREAM_ERRORS`."""
        return cls(classify_dial_error(error), describe_error(error))


class Pump:
    """A full-duplex byte pump between a stream and a channel.

    Args:
        unsent_max: The number of frames that may wait for the writer before the reader pauses.
        on_written: Called when the writer task has finished a batch.

    Attributes:
        scope: Cancelled to close the connection.
        reads: The number of reads that returned data.
    """

    def __init__(
        self,
        channel: Channel | TopicChannel,
        unsent_max: float = math.inf,
        *,
        read_bytes: int = READ_BYTES,
        on_written: Callable[[], None] = lambda: None,
    ) -> None:
        self._read_bytes = read_bytes
        self.scope = trio.CancelScope()
        self.reads = 0
        self._channel = channel
        self._unsent_max = unsent_max
        self._on_written = on_written
        self._sendable = trio.lowlevel.ParkingLot()
        """Holds the writer task while there is nothing to send."""
        self._sent = trio.lowlevel.ParkingLot()
        """Holds the reader task while more than ``unsent_max`` frames wait for the writer."""
        self._rest: bytes | None = None
        """The remainder of a batch that the stream could not accept without blocking.

        None means that all was sent. Empty bytes still need a ``send_all``; see ``send_nowait``.
        """
        self._reading = trio.CancelScope()
        self._read_error: Exception | None = None
        """The error from the poller's callback, for the reader task to raise."""
        # `run` sets these four, once there is a stream.
        self._bursts: BurstStream | None
        self._send: Callable[[bytes], bytes | None]
        self._receive: Callable[[int], bytes | None]
        self._nursery: ProtectedNursery
        channel.wake = self._wake_writer

    def _wake_writer(self) -> None:
        """Write a lone frame immediately, which saves a pass of the loop. Batch all others."""
        if not self._sendable:  # the writer is busy, or has been woken or cancelled
            return
        channel = self._channel
        if not channel.is_writing and channel.has_lone_batch():
            self._write_nowait()
            if not channel.is_writing:
                return
        self._sendable.unpark_all()

    def flush(self) -> None:
        """Write the next batch now, without waiting for the writer task's turn.

        The opening bytes must have been sent. A stream that cannot write without blocking, such as
        one with TLS, still has to wait for the writer.
        """
        if self._channel.is_writing:  # a new batch would overtake the rest of the last one
            return
        if self._channel.has_data:
            self._write_nowait()
            self._sent.unpark_all()

    def _write_nowait(self) -> None:
        """Take the next batch, and leave to the writer what the stream does not accept at once."""
        channel = self._channel
        channel.is_writing = True  # first, since taking a batch may queue a further frame
        data = channel.data_to_send()
        # The items of many streams can make a batch of any size, which must not hold the loop.
        self._rest = self._send(data) if len(data) <= BURST_BYTES else data
        channel.is_writing = self._rest is not None

    async def dial(
        self,
        host: DriverHost,
        member: Member,
        service: int,
        on_end: Callable[[Ending], None],
        *,
        renew: Callable[[], object],
        reads: Callable[[], int] | None = None,
        mark: bytes = b"",
        seconds: float = math.inf,
    ) -> None:
        """Open a connection to a member's service, and run until it ends or is cancelled.

        Args:
            host: The driver.
            member: The peer.
            service: The service's code.
            on_end: Called with the reason, unless cancelled. That happens before the stream is
                closed, so that no other task can pick the connection in between.
            renew: Called if the open connection has read nothing during an outage that has ended.
            reads: Counts the reads that show that the connection works. By default, all do.
            mark: Bytes to append to this member's life in the opening frame.
            seconds: The time limit for opening the stream.
        """
        payload = encode_life(host.engine.local.life) + mark
        request = ServiceRequest(host.config.name, member.name, service, payload)
        opening = NativeCodec().encode_frame(request)
        try:
            stream = await _open_stream(host, member, seconds)
            async with stream:
                with host.silences.watch(member, renew, reads or partial(self._progress, stream)):
                    on_end(await self.run(stream, opening, host.config.floor_stalled))
        except STREAM_ERRORS as error:
            on_end(Ending.from_error(error))

    def _progress(self, stream: trio.abc.Stream) -> int:
        """Return a number that grows while data arrives."""
        # A read returns only whole encrypted records, each of which takes seconds on a slow line.
        return self.reads + count_arrivals(stream)

    async def run(self, stream: trio.abc.Stream, opening: bytes, patience: float) -> Ending:
        """Run until the stream ends, and return the reason. The stream is not closed.

        ``opening`` is sent before the channel's data. For ``patience`` seconds, the peer's host may
        be silent, or its process may read nothing.
        """
        watch_stream(stream, patience)
        # A stream's own methods are looked up once, and not for each frame.
        self._bursts = as_burst_stream(stream)
        if self._bursts is None:
            self._send = getattr(stream, "send_nowait", partial(send_nowait, stream))
        else:
            self._send = self._bursts.send_burst_nowait
        self._receive = getattr(stream, "receive_nowait", partial(receive_nowait, stream))
        # This stands if the writer cancels the reader.
        ending = Ending(DialFailure.TIMED_OUT, "the peer stopped reading")
        async with ProtectedNursery() as self._nursery:
            self._nursery.start_soon(self._write, stream, opening, patience)
            ending = await self._read(stream)
            self._nursery.cancel_scope.cancel()
        return ending

    async def _write(self, stream: trio.abc.Stream, opening: bytes, seconds: float) -> None:
        """Send the opening bytes, and then the channel's batches, until the stream fails."""
        channel = self._channel
        self._rest = opening or None
        try:
            while True:
                if self._rest is not None:
                    await self._send_rest(stream, seconds)
                channel.is_writing = False
                self._on_written()
                # If `is_writing` is set during this wait, `_write_nowait` has begun a batch and
                # left its rest. That must be sent before another batch is taken.
                while not (channel.has_data or channel.is_writing):
                    await self._sendable.park()
                if not channel.is_writing:
                    await self._send_batch(stream, seconds)
        except trio.TooSlowError:
            self._nursery.cancel_scope.cancel()
        except STREAM_ERRORS:  # the reader gets the error too, after what has already arrived
            self._unsent_max = math.inf
            self._sent.unpark_all()

    async def _send_rest(self, stream: trio.abc.Stream, seconds: float) -> None:
        """Send what a write without blocking has left, and raise TooSlowError if a part is slow.

        This is a function of its own so that the data is freed before the writer goes idle.
        """
        data = self._rest or b""
        self._rest = None
        while self._bursts is not None and self._bursts.unsent_bytes > WRITE_BYTES:
            with trio.fail_after(seconds):
                await self._bursts.send_unsent(WRITE_BYTES)
        # An empty rest gets one pass too: the stream may have an error or buffered bytes pending.
        for start in range(0, max(len(data), 1), WRITE_BYTES):
            part: bytes | None = data[start : start + WRITE_BYTES]
            # The first part of each burst goes through `send_all`, which lets other tasks run.
            is_within_burst = start % BURST_BYTES != 0
            if part and is_within_burst:
                part = self._send(part)
            if part is not None:
                with trio.fail_after(seconds):
                    await stream.send_all(part)

    async def _send_batch(self, stream: trio.abc.Stream, seconds: float) -> None:
        """Take the channel's next batch, and send it in bursts."""
        channel = self._channel
        data = channel.data_to_send()
        channel.is_writing = True
        if self._sent:
            self._sent.unpark_all()
        for start in range(0, len(data), BURST_BYTES):
            self._rest = self._send(data[start : start + BURST_BYTES])
            if self._rest is not None:
                await self._send_rest(stream, seconds)
            elif channel.backlog or start + BURST_BYTES < len(data):
                await trio.lowlevel.checkpoint()  # other tasks get their turn between two bursts

    async def _read(self, stream: trio.abc.Stream) -> Ending:
        """Read until the stream ends or fails, and return the reason."""
        try:
            with self._reading:
                await self._read_until_end(stream)
            if self._read_error is not None:
                raise self._read_error
        except STREAM_ERRORS as error:
            return Ending.from_error(error)
        except DecodeError as error:
            text = f"the peer violated the protocol ({error.reason})"
            return Ending(DialFailure.OTHER, text, is_protocol_error=True)
        finally:
            self._read_error = None
        return Ending.of(DialFailure.ENDED)

    async def _read_until_end(self, stream: trio.abc.Stream) -> None:
        """Pass the stream's bytes to the channel.

        If this thread has a poller, that does most reads through ``_read_nowait`` while this task
        waits. It leaves the end of the stream and backpressure to this task.
        """
        channel = self._channel
        poller = current_poller()
        descriptor = -1 if poller is None else stream_descriptor(stream)
        # Any other stream may hold a surplus, which its `receive_nowait` would overtake.
        is_socket = type(stream) is trio.SocketStream and stream_descriptor(stream) >= 0
        may_read_on = is_socket or self._bursts is not None
        on_readable = partial(copy_context().run, self._read_nowait)
        try:
            while data := await receive_next(stream, self._read_size()):
                self.reads += 1
                channel.receive_data(data)
                del data  # an idle reader must not hold it
                if may_read_on and channel.missing > self._read_bytes:
                    self._read_rest_of_frame()
                while channel.unsent_frames > self._unsent_max:
                    await self._sent.park()
                # The poller drops the callback whenever that leaves a read to this task.
                if poller is not None and descriptor >= 0:
                    poller.add_reader(descriptor, on_readable)
        finally:
            if poller is not None:
                poller.remove_reader(descriptor, on_readable)

    def _read_rest_of_frame(self) -> None:
        """Read the rest of a long frame without a pass of the loop. It has usually arrived."""
        if self._bursts is not None:
            self._channel.receive_data(self._bursts.receive_buffered(self._channel.missing))
        if self._channel.missing:
            self._read_nowait()

    def _read_size(self) -> int:
        return self._read_bytes + min(self._channel.missing, LONG_READ_BYTES)

    def _read_nowait(self) -> bool:
        """Read on behalf of the waiting reader task. Return False if that task must take over."""
        channel = self._channel
        # A fast path: between frames, both sizes are equal. Within a frame, the larger size only
        # saves reads, since what one read leaves is taken by the next.
        size = self._read_size() if channel.missing else self._read_bytes
        if channel.unsent_frames > self._unsent_max:
            return False
        try:
            if self._bursts is not None:
                parts = self._bursts.receive_burst_nowait(size)
                if parts is None:
                    return False
                self.reads += 1
                for part in parts:
                    if len(part) > self._read_bytes:
                        self._feed_in_parts(memoryview(part))
                    elif part:
                        channel.receive_data(part)
                return True
            data = self._receive(size)
            if data is None:
                return False
            self.reads += 1
            if len(data) > size:  # a stream that reads whole records may return more
                self._feed_in_parts(memoryview(data))
            elif data:
                channel.receive_data(data)
        except Exception as error:  # a callback of the poller must not raise
            self._read_error = error
            self._reading.cancel()
            return False
        return True

    def _feed_in_parts(self, data: memoryview) -> None:
        """Give the channel no more at a time than a read would have requested."""
        while data:
            size = self._read_size()
            self._channel.receive_data(data[:size])
            data = data[size:]


async def _open_stream(host: DriverHost, member: Member, seconds: float) -> trio.abc.Stream:
    """Open a stream, and start afresh if an outage ends meanwhile, because a dial backs off too.

    That happens only once, or a peer that is suspected again and again could prolong it for ever.
    """
    first_dial = trio.CancelScope()
    with first_dial, host.silences.watch(member, first_dial.cancel), trio.fail_after(seconds):
        return await host.transport.open_stream(member.address, member.name)
    with trio.fail_after(seconds):
        return await host.transport.open_stream(member.address, member.name)


class OpeningKey:
    """The primary key at the moment when a connection is opened.

    A stream keeps its key, and breaks once that has been removed. So a connection whose work cannot
    be repeated takes no new work after the primary key has changed. The keyring is asked, and not
    the stream, because the connection may still be dialling.
    """

    def __init__(self, host: DriverHost) -> None:
        self._keys = host.transport.keyring
        self._id = b"" if self._keys is None else self._keys.ids()[0]

    def is_former(self) -> bool:
        """Return whether another key is the primary key now. Without keys, that is never so."""
        return self._keys is not None and self._keys.ids()[0] != self._id


def describe_error(error: BaseException) -> str:
    """Return a short description of why a stream could not be opened, or broke."""
    failure = classify_dial_error(error)
    if failure in (DialFailure.HANDSHAKE, DialFailure.OTHER):  # these have many causes
        return describe_dial_failure(failure, str(error) or type(error).__name__)
    return describe_dial_failure(failure)
