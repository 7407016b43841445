"""Tests that every transport and wrapper satisfies the contract, in memory and on sockets."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from tests.kernel import needs_ipv6
from tests.transports.encrypted_helpers import K1
from tests.transports.example_wrapper import BlocklistTransport
from tests.transports.sockets.helpers import LOOPBACK
from tests.transports.tls_helpers import named, over
from trio_gossip.testing import TransportContract
from trio_gossip.testing.contract.base import rule
from trio_gossip_transports import (
    EncryptedTransport,
    Keyring,
    MemoryNetwork,
    TLSTransport,
    open_socket_transport,
)


class OnSockets(TransportContract):
    """The contract on two socket transports, optionally wrapped.

    It asks more of our transports than of others: long bursts, no packet before a test, and streams
    that have carried no data.
    """

    seconds_max = 10.0
    seconds_max_of_a_test = 30.0
    buffered_packets = 128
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

    async def introduce(self, left, right):
        pass

    async def finish_handshake(self, stream):
        pass

    async def connect(self, left, right):
        accepted = []

        async def accept():
            stream, _source = await right.accept_stream()
            await self.finish_handshake(stream)
            accepted.append(stream)

        with trio.fail_after(self.seconds_max):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(accept)
                ours = await left.open_stream(right.local_address)
        return ours, accepted[0]

    @pytest.mark.long
    def test_a_flood_does_not_starve_other_tasks(self):
        super().test_a_flood_does_not_starve_other_tasks()

    @rule("statistics counts a sent packet.")
    async def test_statistics_change_with_traffic(self, left, right):
        before = repr(left.statistics())
        left.send_packet(b"x", right.local_address)
        await self.receive(right, 1)
        assert left.statistics() is None or repr(left.statistics()) != before

    @rule("The stream of a peer that has vanished is still accepted.")
    async def test_abandoned_streams_are_accepted(self, left, right):
        for _ in range(5):
            async with self.open_pair() as (guest, _other):
                ours = await guest.open_stream(right.local_address)
                guest.send_packet(b"bye", right.local_address)
                await trio.aclose_forcefully(ours)
        with trio.fail_after(self.seconds_max):
            for _ in range(5):
                stream, _source = await right.accept_stream()
                await trio.aclose_forcefully(stream)


class InMemory(OnSockets):
    """The contract on a separate in-memory network for each test."""

    every_name_is_an_address = True
    virtual_time = True
    latency = 0.0005
    network = None
    opened = 0

    async def open_inner(self):
        self.network = self.network or MemoryNetwork(latency=self.latency)
        self.opened += 2
        return [self.network.transport(f"host-{self.opened - n}") for n in (1, 0)]


class TestSockets(OnSockets):
    # Without the mark `long`, because this class is in the portable selection.
    test_a_flood_does_not_starve_other_tasks = (
        TransportContract.test_a_flood_does_not_starve_other_tasks
    )

    async def open_stranger(self):
        return await open_socket_transport(self.host, 0)


@needs_ipv6
class TestIPv6(OnSockets):
    host = "::1"
    open_stranger = TestSockets.open_stranger


class TestMemory(InMemory):
    async def open_stranger(self):
        return self.network.transport("stranger")


class TestMemoryWithoutLatency(TestMemory):
    latency = 0.0


class TestMemoryWithChangingLatency(TestMemory):
    latency = (0.0, 0.0009)


class TestExampleWrapper(InMemory):
    def wrap(self, inner, name):
        return BlocklistTransport(inner, {"x"})


# -- encrypted -------------------------------------------------------------------------


class Sealed(OnSockets):
    """The contract for encrypted transports, whose handshakes need the peer to take part."""

    introduce = TransportContract.introduce

    def wrap(self, inner, name):
        return EncryptedTransport(inner, Keyring([K1]), b"label")

    async def finish_handshake(self, stream):
        await stream.do_handshake()

    @rule("A stream that was abandoned during its handshake is accepted, and is broken.")
    async def test_abandoned_streams_are_accepted(self, left, right):
        async def abandon_stream(guest):
            def connected():
                # A limit that ran from the start could end the dial before there is a stream.
                scope.deadline = trio.current_time() + 0.05

            with trio.CancelScope() as scope:
                await guest.dial(right.local_address, None, connected)

        for _ in range(5):
            async with self.open_pair() as (guest, _other):
                guest.send_packet(b"bye", right.local_address)
                await abandon_stream(guest)
        with trio.fail_after(self.seconds_max):
            for _ in range(5):
                stream, _source = await right.accept_stream()
                with pytest.raises(trio.BrokenResourceError):
                    await stream.receive_some(1)
                await trio.aclose_forcefully(stream)


class TestSealedOnSockets(Sealed):
    pass


class TestSealedInMemory(Sealed, InMemory):
    pass


class TestMemberlist(InMemory):
    label = b"label"

    def wrap(self, inner, name):
        return EncryptedTransport(inner, Keyring([K1]), self.label, "memberlist")


class TestMemberlistWithoutLabel(TestMemberlist):
    label = b""


# -- TLS --------------------------------------------------------------------------------


@pytest.mark.long
class TestTLSInMemory(InMemory):
    def wrap(self, inner, name):
        return TLSTransport(inner, *named(name))


@pytest.mark.long
class TestPacketsOverTLSOnSockets(OnSockets):
    """The contract for packets over TLS, including a variant with established connections.

    One rule counts scheduler iterations while the clock is stopped, and a handshake takes time.
    """

    is_warm = False

    def wrap(self, inner, name):
        return over(inner, name)

    async def introduce(self, left, right):
        if self.is_warm:
            left.send_packet(b"warm", right.local_address)
            await self.receive(right, 1)

    def test_a_flood_does_not_starve_other_tasks(self):
        self.is_warm = True
        super().test_a_flood_does_not_starve_other_tasks()
