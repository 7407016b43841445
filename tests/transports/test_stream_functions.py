"""The functions that reach a stream's optional features, on sockets and on other streams."""

import errno
import os
import socket
from types import SimpleNamespace

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.transports.encrypted_helpers import K1
from tests.transports.sockets.helpers import LOOPBACK, needs_linux
from tests.transports.tls_helpers import named
from trio_gossip import transport as interface
from trio_gossip.transport import (
    abort_stream,
    names_of_peer,
    receive_next,
    receive_nowait,
    send_nowait,
    stream_descriptor,
    watch_stream,
)
from trio_gossip_transports import EncryptedTransport, Keyring, TLSTransport, open_socket_transport

pytestmark = pytest.mark.sockets


@pytest.fixture
async def ends():
    """Provide two connected Unix sockets, which have none of TCP's options."""
    ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
    async with ours, theirs:
        yield ours, theirs


async def test_a_stream_without_optional_features_gets_the_ordinary_behaviour():
    ours, theirs = memory_stream_pair()
    assert send_nowait(ours, b"data") == b"data"
    assert stream_descriptor(ours) == -1
    assert watch_stream(ours, 1.0) is False
    assert names_of_peer(ours) == ()
    await ours.send_all(b"data")
    assert await receive_next(theirs, 3) == b"dat"
    with trio.CancelScope() as scope:
        scope.cancel()
        await abort_stream(ours)
    with pytest.raises(trio.ClosedResourceError):
        await ours.send_all(b"data")


def test_a_wrapper_has_a_descriptor_only_if_it_can_also_read_without_blocking():
    assert stream_descriptor(SimpleNamespace(descriptor=lambda: 7)) == -1
    assert stream_descriptor(SimpleNamespace(receive_nowait=bytes)) == -1
    wrapper = SimpleNamespace(descriptor=lambda: 7, receive_nowait=bytes)
    assert stream_descriptor(wrapper) == 7
    assert receive_nowait(wrapper, 3) == bytes(3)


async def test_a_socket_is_not_used_as_a_file_on_windows(ends, monkeypatch):
    ours, theirs = ends
    monkeypatch.setattr(interface, "os", SimpleNamespace(name="nt"))
    assert send_nowait(ours, b"data") == b"data"
    assert stream_descriptor(ours) == -1
    await theirs.send_all(b"data")
    assert await receive_next(ours, 10) == b"data"


async def test_a_write_without_blocking_returns_exactly_what_it_left(ends):
    ours, theirs = ends
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    assert send_nowait(ours, b"first") is None
    assert receive_nowait(theirs, 100) == b"first"
    data = os.urandom(2**21)
    rest = send_nowait(ours, data)
    assert send_nowait(ours, b"full") == b"full"
    arrived = b"".join(iter(lambda: receive_nowait(theirs, 1000), None))
    assert arrived
    assert arrived + rest == data


async def test_reads_return_at_most_the_wanted_bytes_and_leave_the_end_to_the_task(ends):
    ours, theirs = ends
    assert stream_descriptor(ours) == ours.socket.fileno()
    assert receive_nowait(ours, 2) is None
    await theirs.send_all(b"abcde")
    await theirs.send_eof()
    assert receive_nowait(ours, 2) == b"ab"
    assert await receive_next(ours, 2) == b"cd"
    assert await receive_next(ours, 2) == b"e"
    assert receive_nowait(ours, 2) is None
    assert await receive_next(ours, 2) == b""


async def test_only_the_waiting_calls_report_a_closed_socket(ends):
    ours, _ = ends

    async def receive():
        with pytest.raises(trio.ClosedResourceError):
            await receive_next(ours, 1)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(receive)
        await wait_all_tasks_blocked()
        await ours.aclose()
    await receive()
    assert send_nowait(ours, b"data") == b"data"
    assert receive_nowait(ours, 1) is None
    await abort_stream(ours)


@needs_linux
async def test_a_read_without_blocking_reports_a_reset(ends):
    ours, theirs = ends
    await ours.send_all(b"never read")
    await theirs.aclose()
    with pytest.raises(trio.BrokenResourceError) as caught:
        receive_nowait(ours, 1)
    assert caught.value.__cause__.errno == errno.ECONNRESET


async def test_keepalive_is_unavailable_without_tcp_or_its_options(ends, monkeypatch):
    ours, _ = ends
    assert watch_stream(ours, 1.0) is False
    monkeypatch.setattr(interface, "socket", SimpleNamespace(IPPROTO_TCP=socket.IPPROTO_TCP))
    assert watch_stream(ours, 1.0) is False


def encrypted(inner, sealing="native"):
    return EncryptedTransport(inner, Keyring([K1]), sealing=sealing)


WIRES = {
    "plain": lambda inner: inner,
    "encrypted": encrypted,
    "memberlist": lambda inner: encrypted(inner, "memberlist"),
    "TLS": lambda inner: TLSTransport(inner, *named("a")),
    "encrypted over TLS": lambda inner: encrypted(TLSTransport(inner, *named("a"))),
}


@needs_linux
@pytest.mark.parametrize("wire", WIRES)
async def test_keepalive_names_and_aborts_pass_through_every_wrapper(wire):
    async def serve():
        theirs, _ = await transport.accept_stream()
        async with theirs:
            assert await theirs.receive_some() == b"hello"
            await theirs.send_all(b"welcome")
            with pytest.raises(trio.BrokenResourceError):
                await theirs.receive_some()

    async with (
        WIRES[wire](await open_socket_transport(LOOPBACK, 0)) as transport,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(serve)
        ours = await transport.open_stream(transport.local_address)
        await ours.send_all(b"hello")
        assert await ours.receive_some() == b"welcome"
        assert names_of_peer(ours) == (("a",) if "TLS" in wire else ())
        assert watch_stream(ours, 6.6) is True
        tcp = ours
        while not isinstance(tcp, trio.SocketStream):
            tcp = tcp.transport_stream
        options = (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
        assert [tcp.getsockopt(socket.IPPROTO_TCP, option) for option in options] == [7, 1, 2]
        assert tcp.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 9000
        assert tcp.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        await abort_stream(ours)
        assert tcp.socket.fileno() == -1
