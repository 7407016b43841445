"""A transport that moves from all IPv4 interfaces to both families while it is in use."""

import socket

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.kernel import needs_icmp_errors, needs_ipv6, needs_port_sharing
from tests.transports.sockets.helpers import LOOPBACK, needs_linux, receive
from trio_gossip._model.addresses import Address
from trio_gossip_transports import open_socket_transport

pytestmark = [pytest.mark.sockets, needs_ipv6]


@pytest.fixture
async def ours():
    async with await open_socket_transport("0.0.0.0", 0) as transport:
        yield transport


async def accept_and_close(transport):
    stream, _ = await transport.accept_stream()
    await stream.aclose()


@needs_port_sharing
@pytest.mark.parametrize("host", [LOOPBACK, "::1"])
async def test_calls_that_are_waiting_continue_on_both_families(ours, host):
    target, size = Address(host, ours.local_address.port), ours.statistics().receive_buffer
    async with await open_socket_transport(host, 0) as peer:
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(receive, ours)
                nursery.start_soon(accept_and_close, ours)
                await wait_all_tasks_blocked()
                ours._add_ipv6()
                peer.send_packet(b"there", target)
                await (await peer.open_stream(target)).aclose()
        ours.send_packet(b"back", peer.local_address)
        assert await receive(peer) == [b"back"]
    assert ours.local_address == Address("::", target.port)
    assert ours.statistics().receive_buffer >= size


@needs_port_sharing
async def test_open_streams_stay_open(ours):
    async with await open_socket_transport(LOOPBACK, 0) as peer:
        theirs = await peer.open_stream(Address(LOOPBACK, ours.local_address.port))
        accepted, _ = await ours.accept_stream()
        ours._add_ipv6()
        async with theirs, accepted:
            await theirs.send_all(b"x")
            assert await accepted.receive_some() == b"x"


@needs_linux
@needs_port_sharing
@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM])
async def test_the_port_is_not_shared_afterwards(ours, kind):
    ours._add_ipv6()
    with socket.socket(type=kind) as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        with pytest.raises(OSError, match="in use"):
            other.bind((LOOPBACK, ours.local_address.port))


@needs_port_sharing
@needs_icmp_errors
async def test_closed_ports_are_still_reported(ours):
    async with await open_socket_transport("::1", 0) as gone:
        ours._add_ipv6()
    ours.send_packet(b"x", gone.local_address)
    with trio.fail_after(30):
        await ours.receive_packets()
    assert [each.address for each in ours.refusals_nowait()] == [gone.local_address]


@needs_linux
async def test_nothing_changes_if_another_process_has_the_ipv6_port(ours):
    before = ours.local_address
    async with await open_socket_transport("::1", before.port):
        with pytest.raises(OSError, match="in use"):
            ours._add_ipv6()
    assert ours.local_address == before
    ours.send_packet(b"x", Address(LOOPBACK, before.port))
    assert await receive(ours) == [b"x"]
