"""Tests of opening and closing sockets: ports, names, errors, buffers and advertised addresses."""

import errno
import logging
import socket
import warnings
from contextlib import closing

import pytest
import trio
import trio.testing

from tests.kernel import needs_ipv6
from tests.transports.sockets.helpers import LOOPBACK, connect, receive
from trio_gossip._model.addresses import Address
from trio_gossip_transports import open_socket_transport
from trio_gossip_transports._sockets import advertise
from trio_gossip_transports._sockets import bind as binding
from trio_gossip_transports._sockets import transport as sockets


async def test_udp_and_tcp_get_the_same_port(here):
    port = here.local_address.port
    with closing(socket.create_connection((LOOPBACK, port), timeout=5)):
        pass
    with closing(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as peer:
        peer.sendto(b"x", (LOOPBACK, port))
        assert await receive(here) == [b"x"]


async def test_port_zero_retries_up_to_ten_times_if_the_udp_port_is_taken(monkeypatch):
    taken = [errno.EADDRINUSE] * 9

    class Contested(socket.socket):
        def bind(self, address):
            if self.type == socket.SOCK_DGRAM and taken:
                raise OSError(taken.pop(), "made up")
            super().bind(address)

    monkeypatch.setattr(socket, "socket", Contested)
    async with await open_socket_transport(LOOPBACK, 0):
        assert not taken
    taken += [errno.EADDRINUSE] * 10
    with pytest.raises(OSError, match=rf"cannot bind {LOOPBACK}:0") as caught:
        await open_socket_transport(LOOPBACK, 0)
    assert caught.value.errno == errno.EADDRINUSE


@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM])
async def test_a_taken_port_is_named_in_the_error(kind):
    with closing(socket.socket(socket.AF_INET, kind)) as holder:
        holder.bind((LOOPBACK, 0))
        if kind == socket.SOCK_STREAM:
            holder.listen()
        port = holder.getsockname()[1]
        with pytest.raises(OSError, match="cannot bind") as caught:
            await open_socket_transport(LOOPBACK, port)
    assert caught.value.errno == errno.EADDRINUSE
    assert caught.value.strerror == f"cannot bind {LOOPBACK}:{port}: address already in use"


async def test_a_port_is_exclusive_while_open_and_reusable_despite_time_wait(here):
    with pytest.raises(OSError, match="address already in use"):
        await open_socket_transport(*here.local_address)
    ours, theirs = await connect(here, here)
    await theirs.aclose()  # the listener's side closes first: TIME_WAIT is on its port
    await ours.aclose()
    await here.aclose()
    async with await open_socket_transport(*here.local_address) as second:
        assert second.local_address == here.local_address


@pytest.mark.parametrize("host", ["203.0.113.7", "no-such-host.invalid"])
async def test_a_non_local_bind_address_is_named_in_the_error(host):
    with pytest.raises(OSError, match=f"cannot bind {host}:7946: "):
        await open_socket_transport(host)


async def test_host_names_are_resolved(here):
    async with await open_socket_transport("localhost", 0) as transport:
        assert transport.local_address.host in (LOOPBACK, "::1")
    for host in ("203.0.113.9", "2001:db8::9"):
        assert await here.resolve(Address(host, 7)) == [Address(host, 7)]
    assert await here.resolve(Address("localhost", 7)) == [Address(LOOPBACK, 7)]


@pytest.mark.parametrize(
    "arguments",
    [
        {"port": -1},
        {"port": 65_536},
        {"packet_limit": 0},
        {"packet_limit": 65_508},
        {"receive_buffer": 0},
    ],
)
async def test_arguments_out_of_range_are_refused(arguments):
    with pytest.raises(ValueError, match=next(iter(arguments))):
        await open_socket_transport(LOOPBACK, **{"port": 0, **arguments})


async def test_a_string_port_raises_a_type_error_that_names_it():
    """The error names the port instead of reporting a failed comparison of int and str."""
    with pytest.raises(TypeError, match="port must be an integer, not '7946'"):
        await open_socket_transport(LOOPBACK, "7946")


@pytest.mark.parametrize("call", ["socket", "setblocking", "bind"])
async def test_a_failure_during_socket_setup_closes_all_created_sockets(monkeypatch, call):
    """If the TCP socket uses the last file descriptor, it is closed when the UDP socket fails."""
    made = []

    class LastFile(socket.socket):
        def __init__(self, *arguments):
            if call == "socket" and made:
                raise OSError(errno.EMFILE, "Too many open files")
            super().__init__(*arguments)
            made.append(self)

        def setblocking(self, flag):
            if call == "setblocking" and self is made[-1]:
                raise KeyboardInterrupt
            super().setblocking(flag)

        def bind(self, address):
            if call == "bind" and self.type == socket.SOCK_DGRAM:
                raise OSError(errno.EACCES, "Permission denied")
            super().bind(address)

    monkeypatch.setattr(socket, "socket", LastFile)
    with pytest.raises(KeyboardInterrupt if call == "setblocking" else OSError):
        await binding.bind_both(Address(LOOPBACK, 0))
    assert made
    assert [each.fileno() for each in made] == [-1] * len(made)


async def test_no_socket_is_left_open_by_closing_or_by_a_failed_opening(monkeypatch):
    def fail(*_):
        raise RuntimeError("made up")

    with warnings.catch_warnings():
        warnings.simplefilter("error", ResourceWarning)
        transport = await open_socket_transport(LOOPBACK, 0)
        await trio.aclose_forcefully(transport)
        assert transport._udp.fileno() == transport._tcp.fileno() == -1
        monkeypatch.setattr(sockets, "raise_receive_buffer", fail)
        with pytest.raises(RuntimeError, match="made up"):
            await open_socket_transport(LOOPBACK, 0)


async def test_closing_again_does_not_pass_closed_sockets_to_trio(here, monkeypatch):
    await here.aclose()
    notified = []
    monkeypatch.setattr(trio.lowlevel, "notify_closing", notified.append)
    await here.aclose()
    assert notified == []


async def test_the_receive_buffer_is_halved_until_the_system_accepts(monkeypatch):
    requested = []

    class SmallBuffers(socket.socket):
        def setsockopt(self, *arguments):
            if arguments[1] == socket.SO_RCVBUF:
                requested.append(arguments[2])
                if arguments[2] > 300_000:
                    raise OSError(errno.ENOBUFS, "made up")
            super().setsockopt(*arguments)

    monkeypatch.setattr(socket, "socket", SmallBuffers)
    async with await open_socket_transport(LOOPBACK, 0, receive_buffer=1_048_576) as transport:
        assert requested == [1_048_576, 524_288, 262_144]
        assert transport.statistics().receive_buffer >= 262_144


async def test_the_default_receive_buffer_holds_1000_unread_packets(here, there):
    """The kernel must queue 1,000 packets. Linux's default buffer holds about 250."""
    if there.statistics().receive_buffer < 1_000_000:
        pytest.skip("this system does not grant a large buffer")
    for _ in range(1000):
        here.send_packet(b"x" * 60, there.local_address)
    assert len(await receive(there, 1000)) == 1000


# -- advertised addresses --------------------------------------------------------------


async def test_the_bound_address_or_the_route_source_address_is_advertised(here):
    assert here.advertise_address == here.local_address
    advertised = set()
    for _ in range(2):
        async with await open_socket_transport("0.0.0.0", 0) as transport:
            assert transport.local_address.host == "0.0.0.0"
            assert transport.advertise_address.port == transport.local_address.port
            advertised.add(transport.advertise_address.host)
    [host] = advertised
    assert host != "0.0.0.0"


@needs_ipv6
async def test_a_dual_stack_wildcard_bind_prefers_to_advertise_ipv4():
    async with (
        await open_socket_transport("::", 0) as both,
        await open_socket_transport("0.0.0.0", 0) as old,
    ):
        assert both.advertise_address.host == old.advertise_address.host


def test_without_a_route_an_interface_address_is_advertised(monkeypatch):
    monkeypatch.setattr(advertise, "_source_towards", lambda *_: None)
    monkeypatch.setattr(advertise, "_on_interfaces", lambda _: iter(["192.168.0.3", "10.0.0.1"]))
    found = advertise.find_advertised(Address("0.0.0.0", 5), is_dual=False)
    assert found == Address("192.168.0.3", 5)


async def test_without_any_address_loopback_is_advertised(monkeypatch, caplog):
    monkeypatch.setattr(advertise, "_source_towards", lambda *_: None)
    monkeypatch.setattr(advertise, "_on_interfaces", lambda _: iter(()))
    with caplog.at_level(logging.INFO, "trio_gossip_transports.advertising"):
        async with await open_socket_transport("0.0.0.0", 0) as transport:
            assert transport.advertise_address.host == LOOPBACK
    assert "no interface has a routable address" in caplog.text


@needs_ipv6
async def test_a_system_without_dual_sockets_listens_on_ipv6_only(monkeypatch):
    class IPv6Only(socket.socket):
        def setsockopt(self, *arguments):
            if arguments[:2] == (socket.IPPROTO_IPV6, socket.IPV6_V6ONLY) and not arguments[2]:
                raise OSError("made up")
            super().setsockopt(*arguments)

    monkeypatch.setattr(socket, "socket", IPv6Only)
    async with await open_socket_transport("::", 0) as new:
        assert ":" in new.advertise_address.host
        new.send_packet(b"x", Address(LOOPBACK, 7946))
        assert new.statistics().packets_dropped == {"EAFNOSUPPORT": 1}
