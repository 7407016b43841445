"""A transport that records what an eavesdropper would see."""

import trio

from tests.runtime.wrapping import WrappedTransport
from trio_gossip import Address, Transport


class Tap(WrappedTransport):
    """Transport that records every datagram and stream byte that it sends."""

    def __init__(self, inner: Transport) -> None:
        super().__init__(inner)
        self.datagrams: list[bytes] = []
        self.streams: list[bytearray] = []

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        self.datagrams.append(data)
        super().send_packet(data, address, peer_name)

    async def open_stream(self, address: Address, peer_name: str | None = None) -> trio.abc.Stream:
        self.streams.append(bytearray())
        return TapStream(await super().open_stream(address, peer_name), self.streams[-1])


class TwoWayTap(Tap):
    """Tap that also records its responses on the streams that it accepts."""

    async def accept_stream(self) -> tuple[trio.abc.Stream, Address]:
        stream, source = await super().accept_stream()
        self.streams.append(bytearray())
        return TapStream(stream, self.streams[-1]), source


class TapStream(trio.abc.HalfCloseableStream):
    def __init__(self, inner: trio.abc.Stream, copy: bytearray) -> None:
        self.inner, self.copy = inner, copy

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        self.copy += data
        await self.inner.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self.inner.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        await self.inner.send_eof()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        return bytes(await self.inner.receive_some(max_bytes))

    async def aclose(self) -> None:
        await self.inner.aclose()
