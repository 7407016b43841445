"""Contract rules for strangers: senders that reach a transport, but do not follow its protocol."""

# ruff: noqa: D102 - @rule gives each test its docstring

from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Final, Literal, NamedTuple, TypeAlias
from unittest import SkipTest

import trio

from trio_gossip._model.addresses import Address
from trio_gossip.testing.contract.base import Rules, rule
from trio_gossip.transport import Transport, TransportWrapper, abort_stream

JUNK: Final = (b"\x00", b"\xff", bytes(1024), b"\xff" * 1024, b"GET / HTTP/1.1\r\n\r\n")
"""Data that is too short for a header, has extreme lengths in it, or is of another protocol."""

HEADER_BYTES: Final = 64
"""Number of leading bytes of a real packet, at each of which a stranger cuts and corrupts it."""

SILENT_CONNECTIONS: Final = 16
"""Number of silent connections. With only one, a handshake with a short timeout would pass."""

Ending: TypeAlias = Literal["stay", "close", "abort"]
"""What a stranger does with its connection after it has sent its junk."""

_NO_STRANGER: Final = (
    "not checked: the transport is no TransportWrapper, so the suite cannot bypass its protocol;"
    " define open_stranger"
)


class Stranger(NamedTuple):
    """A transport that bypasses the protocol of the transport under test.

    Attributes:
        transport: The stranger's own transport.
        target: The address at which it reaches the transport under test.
        address: The address at which transports like that under test reach it.
    """

    transport: Transport
    target: Address
    address: Address


class StrangerRules(Rules):
    """Rules that nobody can stop a transport with a stray datagram or connection."""

    async def open_stranger(self) -> Transport | None:
        """Open a transport that reaches yours, but sends and dials without your protocol.

        For a protocol on UDP and TCP, return ``await open_socket_transport("127.0.0.1", 0)``. If
        your transport adds no bytes of its own, return another of its kind. The suite closes it.

        A :class:`~trio_gossip.TransportWrapper` does not need this, because the suite uses each
        transport inside it as a stranger. Any other skips the tests with strangers by default.
        """
        return None

    @rule("A stranger's datagram raises nothing in a receive call, and costs no other packet.")
    async def test_a_strangers_datagrams_harm_nobody(
        self, left: Transport, right: Transport
    ) -> None:
        async with self._open_strangers(right) as (guest, strangers):
            for stranger in strangers:
                sample = await _overhear(guest, stranger)
                limit = stranger.transport.packet_limit
                for junk in (b"", *JUNK, b"\xa5" * limit, *_damaged_copies(sample)):
                    for is_polled in (False, True):
                        stranger.transport.send_packet(junk[:limit], stranger.target)
                        await self._check_packet_arrives(left, right, is_polled=is_polled)

    @rule("accept_stream never waits for a peer's bytes, so a silent stranger delays nobody.")
    async def test_a_silent_stranger_holds_up_no_other_stream(
        self, left: Transport, right: Transport
    ) -> None:
        async with self._open_strangers(right) as (_, strangers), _echoing(right) as nursery:
            for stranger in strangers:
                for _ in range(SILENT_CONNECTIONS):
                    await self._intrude(nursery, stranger, b"", "stay")
            await self._check_stream_works(left, right)

    @rule(
        "A stranger that sends junk or hangs up raises nothing in accept_stream, and breaks only "
        "its own stream, with BrokenResourceError."
    )
    async def test_a_strangers_streams_harm_nobody(self, left: Transport, right: Transport) -> None:
        async with self._open_strangers(right) as (_, strangers), _echoing(right) as nursery:
            for stranger in strangers:
                for junk in (b"", *JUNK):
                    for ending in ("stay", "close", "abort"):
                        await self._intrude(nursery, stranger, junk, ending)
                    await self._check_stream_works(left, right)
            await trio.sleep(0.05)  # lets the last junk arrive

    @asynccontextmanager
    async def _open_strangers(
        self, target: Transport
    ) -> AsyncGenerator[tuple[Transport, list[Stranger]]]:
        """Yield a further transport like ``target``, and strangers. Skip the test without any."""
        async with AsyncExitStack() as stack:
            strangers: list[Stranger] = []
            if (own := await self.open_stranger()) is not None:
                await stack.enter_async_context(own)
                strangers.append(Stranger(own, target.local_address, own.local_address))
            elif not isinstance(target, TransportWrapper):
                raise SkipTest(_NO_STRANGER)

            # A new pair, because a transport may rightly distrust an address that has sent junk.
            guest, disguise = await stack.enter_async_context(self.open_pair())
            for inner, inner_target in zip(_layers(disguise), _layers(target), strict=False):
                address = disguise.local_address
                strangers.append(Stranger(inner, inner_target.local_address, address))
            assert strangers, "open_pair must return the same kind of transport each time"
            yield guest, strangers

    async def _check_packet_arrives(
        self, left: Transport, right: Transport, *, is_polled: bool
    ) -> None:
        """Assert that a packet arrives. Junk may arrive too, if the transport passes all data."""
        left.send_packet(b"genuine", right.local_address)
        await trio.sleep(0.001)  # lets it join the junk in one batch
        packets = right.receive_packets_nowait() if is_polled else []
        with trio.move_on_after(self.seconds_max):
            while (b"genuine", left.local_address) not in packets:
                packets = await right.receive_packets()
            return
        raise AssertionError("the packet after a stranger's datagram did not arrive")

    async def _intrude(
        self, nursery: trio.Nursery, stranger: Stranger, junk: bytes, ending: Ending
    ) -> None:
        connected = trio.Event()
        nursery.start_soon(_misbehave, stranger, connected, junk, ending)
        with trio.fail_after(self.seconds_max):
            await connected.wait()

    async def _check_stream_works(self, left: Transport, right: Transport) -> None:
        await trio.sleep(0.01)  # lets the strangers be first in the queue
        with trio.move_on_after(self.seconds_max):
            async with await left.open_stream(right.local_address) as stream:
                await stream.send_all(b"!")
                assert await stream.receive_some(1) == b"!", "a peer's stream has ended early"
            return
        raise AssertionError("the stream after a stranger's connection was not served in time")


def _layers(transport: Transport) -> list[Transport]:
    """Return the transports inside a wrapper, outermost first."""
    layers: list[Transport] = []
    while isinstance(transport, TransportWrapper):
        transport = transport.inner
        layers.append(transport)
    return layers


async def _overhear(sender: Transport, stranger: Stranger) -> bytes:
    """Return a datagram of the sender's protocol, or no bytes if the stranger receives none."""
    sender.send_packet(b"overheard", stranger.address)
    # A wrapper may carry its packets over streams, or have a task that reads its inner transport.
    with trio.move_on_after(0.1), suppress(trio.BusyResourceError):
        for packet in await stranger.transport.receive_packets():
            return packet.data
    return b""


def _damaged_copies(packet: bytes) -> list[bytes]:
    """Return truncated and corrupted copies, which get past a check that stops arbitrary junk."""
    copies: list[bytes] = []
    for at, byte in enumerate(packet[:HEADER_BYTES]):
        copies.append(packet[:at])
        copies.append(packet[:at] + bytes([byte ^ 0xFF]) + packet[at + 1 :])
    return copies


async def _misbehave(
    stranger: Stranger, connected: trio.Event, junk: bytes, ending: Ending
) -> None:
    """Connect, send ``junk``, and then ``close``, ``abort``, or ``stay`` until cancelled."""
    try:
        stream = await stranger.transport.dial(stranger.target, None, connected.set)
    except OSError as error:
        if connected.is_set():  # a transport may turn a stranger away
            return
        text = f"the stranger cannot connect to {stranger.target}, so nothing is checked: {error}"
        raise AssertionError(text) from error
    with suppress(trio.BrokenResourceError):
        async with stream:
            if junk:
                await stream.send_all(junk)
            if ending == "abort":
                await abort_stream(stream)
            elif ending == "stay":
                await trio.sleep_forever()


@asynccontextmanager
async def _echoing(transport: Transport) -> AsyncGenerator[trio.Nursery]:
    """Serve each stream in its own task, as a member does, in a nursery that the exit cancels."""

    async def echo(stream: trio.abc.Stream) -> None:
        with suppress(trio.BrokenResourceError, OSError):  # a member survives both
            async with stream:
                async for data in stream:
                    await stream.send_all(data)

    async def accept() -> None:
        while True:
            stream, _ = await transport.accept_stream()
            nursery.start_soon(echo, stream)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(accept)
        yield nursery
        nursery.cancel_scope.cancel()
