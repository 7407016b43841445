"""A minimal transport wrapper that blocks traffic to and from some hosts."""

import errno
from collections.abc import Callable, Collection

from trio.abc import Stream

from trio_gossip import Address, Packet, Transport, TransportWrapper
from trio_gossip.transport import abort_stream


class BlocklistTransport(TransportWrapper):
    """A transport that drops all traffic to and from the hosts in ``blocked``."""

    def __init__(self, inner: Transport, blocked: Collection[str]) -> None:
        super().__init__(inner)
        self.blocked = frozenset(blocked)
        self.dropped = 0

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        self.check_open()
        if address.host in self.blocked:
            self.dropped += 1
            return
        self.inner.send_packet(data, address, peer_name)

    def filter_packets(self, packets: list[Packet]) -> list[Packet]:
        wanted = [packet for packet in packets if packet.source.host not in self.blocked]
        self.dropped += len(packets) - len(wanted)
        return wanted

    async def dial(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> Stream:
        self.check_open()
        if address.host in self.blocked:
            raise OSError(errno.EHOSTUNREACH, f"{address} is blocked")
        return await self.inner.dial(address, peer_name, connected)

    async def accept_stream(self) -> tuple[Stream, Address]:
        while True:
            stream, source = await self.inner.accept_stream()
            if source.host not in self.blocked:
                return stream, source
            self.dropped += 1
            await abort_stream(stream)

    def statistics(self) -> object:
        return {"dropped": self.dropped, "inner": self.inner.statistics()}
