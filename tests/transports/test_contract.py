"""Tests that every transport and wrapper satisfies the contract, in memory and on sockets."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from tests.transports.contract import TransportContract, on_autojump_clock
from tests.transports.encrypted_helpers import K1, served
from tests.transports.example_wrapper import BlocklistTransport
from tests.transports.sockets.helpers import LOOPBACK, needs_ipv6
from tests.transports.tls_helpers import named, over
from trio_gossip_transports import (
    EncryptedTransport,
    Keyring,
    MemoryNetwork,
    TLSTransport,
    open_socket_transport,
)


class OnSockets(TransportContract):
    """The contract on two socket transports, optionally wrapped."""

    host = LOOPBACK

    async def open_inner(self):
        return [await open_socket_transport(self.host, 0) for _ in range(2)]

    def wrap(self, inner, name):
        return inner

    @asynccontextmanager
    async def open_pair(self):
        async with AsyncExitStack() as stack:
            pair = [
                await stack.enter_async_context(self.wrap(inner, name))
                for inner, name in zip(await self.open_inner(), ("left", "right"), strict=True)
            ]
            yield pair


class InMemory(OnSockets):
    """The contract on a separate in-memory network for each test."""

    every_name_is_an_address = True
    latency = 0.0005
    network = None
    opened = 0

    async def open_inner(self):
        self.network = self.network or MemoryNetwork(latency=self.latency)
        self.opened += 2
        return [self.network.transport(f"host-{self.opened - n}") for n in (1, 0)]


class TestSockets(OnSockets):
    pass


@needs_ipv6
class TestIPv6(OnSockets):
    host = "::1"


@on_autojump_clock
class TestMemory(InMemory):
    pass


class TestMemoryWithoutLatency(TestMemory):
    latency = 0.0


class TestMemoryWithChangingLatency(TestMemory):
    latency = (0.0, 0.0009)


@on_autojump_clock
class TestExampleWrapper(InMemory):
    def wrap(self, inner, name):
        return BlocklistTransport(inner, {"x"})


# -- encrypted -------------------------------------------------------------------------


class Sealed(OnSockets):
    """The contract for encrypted transports.

    A dial completes only when the peer responds, so accepted streams must be read. One contract
    test does not read them, and its dials are abandoned.
    """

    @asynccontextmanager
    async def open_pair(self):
        async with served(*await self.open_inner()) as pair:
            yield pair

    async def test_a_peer_that_vanishes_harms_nobody(self, left, right):
        for _ in range(5):
            async with self.open_pair() as (guest, _other):
                guest.send_packet(b"bye", right.local_address)
                with trio.move_on_after(0.05):
                    await guest.open_stream(right.local_address)
        with trio.fail_after(self.seconds_max):
            for _ in range(5):
                stream, _source = await right.accept_stream()
                with pytest.raises(trio.BrokenResourceError):
                    await stream.receive_some(1)
                await trio.aclose_forcefully(stream)


class TestSealedOnSockets(Sealed):
    pass


@on_autojump_clock
class TestSealedInMemory(Sealed, InMemory):
    pass


@on_autojump_clock
class TestMemberlist(InMemory):
    label = b"label"

    def wrap(self, inner, name):
        return EncryptedTransport(inner, Keyring([K1]), self.label, "memberlist")


class TestMemberlistWithoutLabel(TestMemberlist):
    label = b""


# -- TLS --------------------------------------------------------------------------------


@pytest.mark.long
class TestTLSOnSockets(OnSockets):
    def wrap(self, inner, name):
        return TLSTransport(inner, *named(name))


@pytest.mark.long
@on_autojump_clock
class TestTLSInMemory(InMemory):
    wrap = TestTLSOnSockets.wrap


class PacketsOverTLS(OnSockets):
    """The contract for packets over TLS, including a variant with established connections.

    One rule counts scheduler iterations while the clock is stopped, and a handshake takes time.
    """

    is_warm = False

    def wrap(self, inner, name):
        return over(inner, name)

    @asynccontextmanager
    async def open_pair(self):
        async with super().open_pair() as (left, right):
            if self.is_warm:
                left.send_packet(b"warm", right.local_address)
                await self.receive(right, 1)
            yield left, right

    async def test_a_flood_does_not_starve_other_tasks(self):
        self.is_warm = True
        await super().test_a_flood_does_not_starve_other_tasks()


@pytest.mark.long
class TestPacketsOverTLSOnSockets(PacketsOverTLS):
    pass


@pytest.mark.long
@on_autojump_clock
class TestPacketsOverTLSInMemory(PacketsOverTLS, InMemory):
    pass
