"""A driver for the sans-IO engine on asyncio, with real sockets.

Usage: python asyncio_driver.py NAME PORT [SEED_PORT]
"""

import asyncio
import ipaddress
import itertools
import logging
import random
import socket
import struct
import sys
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

from trio_gossip import Address, Config, DialFailure, Event
from trio_gossip.engine import (
    CloseExchange,
    Complete,
    Deliver,
    Engine,
    HandOver,
    Notify,
    OpenExchange,
    Output,
    Remark,
    SendFrame,
    SendPacket,
    WatchExchange,
)
from trio_gossip.transport import classify_dial_error

PACKET_BYTES_MAX = 1400
RECEIVE_BYTES = 65536
ROUND_PACKETS = 256  # read before the timers run, which a flood must not delay
STREAMS_MAX = 256  # further incoming streams are closed
EVENTS_MAX = 1024  # further events are dropped and counted; a reliable message waits for room
REMARK_SECONDS = 60  # between two log lines on one topic

logger = logging.getLogger(__name__)


@dataclass
class Stream:
    """The connection of one exchange, and the task that serves it."""

    task: asyncio.Task[None]
    reader: asyncio.StreamReader | None = None  # None while dialling, like the writer
    writer: asyncio.StreamWriter | None = None
    pending: deque[SendFrame | Deliver | WatchExchange] = field(default_factory=deque)


class Driver:
    """One member: an engine, its sockets and its tasks. The application reads ``events``."""

    def __init__(self, config: Config, udp: socket.socket, group: asyncio.TaskGroup) -> None:
        self.engine = Engine(
            config,
            Address(*udp.getsockname()),
            rng=random.Random(),
            packet_limit=PACKET_BYTES_MAX,
            # Both must be higher than those of an earlier process with this name.
            incarnation=int(time.time()),
            life=time.time_ns() // 1000,
        )
        self.events: asyncio.Queue[Event] = asyncio.Queue(EVENTS_MAX)
        self.events_dropped = 0
        self._stream_timeout = config.stream_timeout
        self._udp = udp
        self._group = group
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._streams: dict[int, Stream] = {}
        self._commands: dict[int, asyncio.Future[Complete]] = {}
        self._tokens = itertools.count()
        self._remarked_at: dict[str, float] = {}
        self._wake = asyncio.Event()

    def start(self) -> None:
        """Announce the member, and start to handle packets and timers."""
        self.turn(self.engine.start)
        self._loop.add_reader(self._udp, self._wake.set)
        self._spawn(self._run())

    def stop(self) -> None:
        """Cancel all tasks and commands, and close all streams."""
        self._loop.remove_reader(self._udp)
        for waiter in (*self._tasks, *self._commands.values()):
            waiter.cancel()
        for stream in self._streams.values():
            if stream.writer is not None:
                stream.writer.transport.abort()
        self._commands.clear()
        self._streams.clear()

    def _spawn(self, coroutine: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = self._group.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # -- turns and their outputs --------------------------------------------------------

    def turn(self, method: Callable[..., list[Output]], *arguments: Any, **named: Any) -> None:
        """Call a method of the engine, such as ``broadcast``, and perform its outputs."""
        for output in method(*arguments, **named, now=self._loop.time()):
            self._perform(output)
        self._wake.set()  # the turn may have moved the deadline

    async def command(self, method: Callable[..., list[Output]], *arguments: Any) -> object:
        """Call a method that takes a token, such as ``join``, and wait for its outcome."""
        token = next(self._tokens)
        completed = self._loop.create_future()
        self._commands[token] = completed
        try:
            self.turn(method, *arguments, token=token)
            outcome = await completed
        finally:
            if self._commands.pop(token, None) is not None:  # no Complete has come
                self.turn(self.engine.abandon, token)
        if outcome.error is not None:
            raise outcome.error
        return outcome.result

    def _perform(self, output: Output) -> None:
        """Perform an output, or pass it to its stream's task. This starts no other turn."""
        match output:
            case SendPacket(data, address):
                with suppress(OSError, ValueError):  # any datagram may be lost
                    ipaddress.IPv4Address(address.host)  # sendto would block to look up a name
                    self._udp.sendto(data, address)
            case OpenExchange(exchange, address):
                self._streams[exchange] = Stream(self._spawn(self._dial(exchange, address)))
            case SendFrame(exchange, data, more):
                self._streams[exchange].writer.write(data)
                if more:
                    self._streams[exchange].pending.append(output)
            case Deliver(exchange) | WatchExchange(exchange):
                self._streams[exchange].pending.append(output)
            case CloseExchange():
                self._close(output)
            case HandOver(exchange):  # a peer wants calls or topics, which this driver lacks
                self._close(CloseExchange(exchange))
            case Notify(event):
                if self.events.full():
                    self.events_dropped += 1
                else:
                    self.events.put_nowait(event)
            case Complete(token):
                completed = self._commands.pop(token)
                if not completed.cancelled():
                    completed.set_result(output)
            case Remark(topic, text):
                last = self._remarked_at.get(topic)
                if last is None or self._loop.time() - last >= REMARK_SECONDS:
                    self._remarked_at[topic] = self._loop.time()
                    logger.warning("%s", text)

    # -- packets and timers -------------------------------------------------------------

    async def _run(self) -> None:
        """Wait for packets or the deadline. Packets come first, because one may be a late ack."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self.engine.next_deadline):
                    await self._wake.wait()
            for data, source in self._read_packets():
                self.turn(self.engine.receive_packet, data, source)
            if self._loop.time() >= self.engine.next_deadline:
                self.turn(self.engine.handle_timeout)
            self._wake.clear()  # the event loop sets it again if more packets are waiting

    def _read_packets(self) -> list[tuple[bytes, Address]]:
        """Return the packets that have arrived, with the urgent ones first."""
        packets = []
        with suppress(OSError):  # usually, no further packet is waiting
            while len(packets) < ROUND_PACKETS:
                data, source = self._udp.recvfrom(RECEIVE_BYTES)
                packets.append((data, Address(*source)))
        return sorted(packets, key=lambda packet: not self.engine.is_urgent(packet[0]))

    # -- streams ------------------------------------------------------------------------

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Take a stream that a peer has opened."""
        source = writer.get_extra_info("peername")  # None if the peer has gone already
        is_stopped = not self._tasks
        if source is None or is_stopped or len(self._streams) >= STREAMS_MAX:
            writer.transport.abort()
            return
        exchange = self.engine.new_exchange()
        self._streams[exchange] = Stream(self._spawn(self._serve(exchange)), reader, writer)
        self.turn(self.engine.exchange_accepted, exchange, Address(*source))

    async def _dial(self, exchange: int, address: Address) -> None:
        """Open a stream and serve it. If that takes too long, the engine closes the exchange."""
        stream = self._streams[exchange]
        try:
            stream.reader, stream.writer = await asyncio.open_connection(*address)
        except OSError as error:
            self._fail(exchange, classify_dial_error(error))
            return
        self.turn(self.engine.exchange_opened, exchange)
        await self._serve(exchange)

    async def _serve(self, exchange: int) -> None:
        """Finish a stream's pending outputs, and read only when the engine is ready for more."""
        try:
            while stream := self._streams.get(exchange):
                if stream.pending:
                    await self._finish(stream.pending.popleft(), stream.writer)
                elif self.engine.exchange_is_behind(exchange):
                    self.turn(self.engine.exchange_received, exchange, b"")
                elif data := await stream.reader.read(RECEIVE_BYTES):
                    self.turn(self.engine.exchange_received, exchange, data)
                else:
                    self._fail(exchange, DialFailure.ENDED)
                await asyncio.sleep(0)  # a busy stream must not starve packets and timers
        except OSError as error:
            self._fail(exchange, classify_dial_error(error))

    async def _finish(self, output: Output, writer: asyncio.StreamWriter) -> None:
        """Wait for what an output needs, and report that to the engine."""
        match output:
            case SendFrame(exchange):
                await writer.drain()
                self.turn(self.engine.exchange_writable, exchange)
            case Deliver(exchange, event):
                await self.events.put(event)
                self.turn(self.engine.exchange_delivered, exchange)
            case WatchExchange(exchange):
                self.turn(self.engine.exchange_watched, exchange, works=False)

    def _fail(self, exchange: int, failure: DialFailure) -> None:
        self.turn(self.engine.exchange_failed, exchange, failure)
        self._close(CloseExchange(exchange))

    def _close(self, how: CloseExchange) -> None:
        """Stop serving a stream, and close it in another task."""
        stream = self._streams.pop(how.exchange, None)
        if stream is None:
            return
        stream.task.cancel()
        if stream.writer is not None:
            closing = self._spawn(self._prepare_to_close(stream, how))
            closing.add_done_callback(lambda _: stream.writer.transport.abort())

    async def _prepare_to_close(self, stream: Stream, how: CloseExchange) -> None:
        """Arrange for a reset, or else send what is left and drain the stream if asked to."""
        writer = stream.writer
        with suppress(OSError):  # includes TimeoutError, for a peer that has stopped reading
            if how.abort:
                tcp = writer.get_extra_info("socket")
                tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                return
            async with asyncio.timeout(self._stream_timeout):
                await asyncio.wait([stream.task])  # only one task may read at a time
                writer.transport.set_write_buffer_limits(0)
                await writer.drain()
                if how.drain:
                    writer.write_eof()
                    while await stream.reader.read(RECEIVE_BYTES):
                        pass


@asynccontextmanager
async def open_driver(config: Config, address: Address) -> AsyncIterator[Driver]:
    """Run a member at ``address``. To the others, an exit without ``leave`` is a crash."""
    with socket.create_server(address) as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.bind(tcp.getsockname())  # datagrams and streams use the same port
        udp.setblocking(False)
        async with asyncio.TaskGroup() as group:
            driver = Driver(config, udp, group)
            server = await asyncio.start_server(driver.accept, sock=tcp, start_serving=False)
            try:
                driver.start()
                await server.start_serving()
                yield driver
            finally:
                server.close()
                driver.stop()


async def main(name: str, port: int, seed_port: int | None = None) -> None:
    """Print a member's events until Ctrl-C, and then leave."""
    async with open_driver(Config.lan(name=name), Address("127.0.0.1", port)) as driver:
        if seed_port is not None:
            await driver.command(driver.engine.join, Address("127.0.0.1", seed_port))
        try:
            while True:
                print(await driver.events.get(), flush=True)
        except asyncio.CancelledError:  # asyncio turns Ctrl-C into a cancellation
            await driver.command(driver.engine.leave)
            raise


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        asyncio.run(main(sys.argv[1], *map(int, sys.argv[2:])))
