"""A transport that counts what a member of ``bench_scale.py`` sends."""

from __future__ import annotations

import trio

from trio_gossip import Transport
from trio_gossip import transport as streams


class CountedStream(trio.abc.HalfCloseableStream):
    def __init__(self, inner, owner):
        self.inner = inner
        self.counts = owner.counts
        self.open = owner.open
        self.open.add(self)

    def _count(self, size):
        self.counts["writes"] += bool(size)
        self.counts["bytes"] += size

    async def send_all(self, data):
        self._count(len(data))
        await self.inner.send_all(data)

    def send_nowait(self, data):
        rest = streams.send_nowait(self.inner, data)
        self._count(len(data) - len(rest or b""))
        return rest

    async def wait_send_all_might_not_block(self):
        await self.inner.wait_send_all_might_not_block()

    async def send_eof(self):
        await self.inner.send_eof()

    async def receive_some(self, max_bytes=None):
        return await streams.receive_next(self.inner, max_bytes or 65536)

    def watch(self, idle):
        return streams.watch_stream(self.inner, idle)

    async def abort(self):
        self.open.discard(self)
        await streams.abort_stream(self.inner)

    async def aclose(self):
        self.open.discard(self)
        await self.inner.aclose()


class CountedTransport(Transport):
    def __init__(self, inner, counts):
        self.inner = inner
        self.counts = counts
        self.open = set()

    local_address = property(lambda self: self.inner.local_address)
    packet_limit = property(lambda self: self.inner.packet_limit)
    is_protected = True

    def send_packet(self, data, address, peer_name=None):
        self.counts["packets"] += 1
        self.counts["bytes"] += len(data)
        self.inner.send_packet(data, address, peer_name)

    async def receive_packets(self):
        return await self.inner.receive_packets()

    def receive_packets_nowait(self):
        return self.inner.receive_packets_nowait()

    def refusals_nowait(self):
        return self.inner.refusals_nowait()

    async def open_stream(self, address, peer_name=None):
        self.counts["dials"] += 1
        return CountedStream(await self.inner.open_stream(address, peer_name), self)

    async def accept_stream(self):
        stream, source = await self.inner.accept_stream()
        return CountedStream(stream, self), source

    async def resolve(self, address):
        return await self.inner.resolve(address)

    async def aclose(self):
        await self.inner.aclose()
