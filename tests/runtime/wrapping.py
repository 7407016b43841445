"""A transport wrapper, for tests that override a single behaviour."""

from trio_gossip import Transport


class WrappedTransport(Transport):
    """A transport that delegates everything to ``inner``."""

    def __init__(self, inner):
        self.inner = inner

    @property
    def local_address(self):
        return self.inner.local_address

    @property
    def packet_limit(self):
        return self.inner.packet_limit

    @property
    def keyring(self):
        return self.inner.keyring

    def send_packet(self, data, address, peer_name=None):
        self.inner.send_packet(data, address, peer_name)

    async def receive_packets(self):
        return await self.inner.receive_packets()

    def receive_packets_nowait(self):
        return self.inner.receive_packets_nowait()

    def refusals_nowait(self):
        return self.inner.refusals_nowait()

    async def open_stream(self, address, peer_name=None):
        return await self.inner.open_stream(address, peer_name)

    async def accept_stream(self):
        return await self.inner.accept_stream()

    async def resolve(self, address):
        return await self.inner.resolve(address)

    def statistics(self):
        return self.inner.statistics()

    async def aclose(self):
        await self.inner.aclose()
