"""Binding on systems that refuse an address, a family or an option, and the limits of arguments."""

import errno
import socket
from types import SimpleNamespace

import pytest

from tests.kernel import needs_ipv6
from tests.transports.sockets.helpers import LOOPBACK, pretend_platform, replace_sockets
from trio_gossip._model.addresses import Address
from trio_gossip._util import binding
from trio_gossip_transports import open_socket_transport
from trio_gossip_transports._sockets import bind

TCP = socket.SOCK_STREAM
UDP = socket.SOCK_DGRAM


@pytest.fixture
def system(monkeypatch):
    """Replace sockets by ones that bind nothing. They raise the numbers in ``errors`` in turn."""
    system = SimpleNamespace(binds=[], errors=[], ipv6_only={}, refused_modes=())

    class Fake(socket.socket):
        def __init__(self, family, kind):
            super().__init__(socket.AF_INET, kind)  # the host may have no IPv6

        def bind(self, address):
            system.binds.append((self.type, *address[:2]))
            if system.errors and (number := system.errors.pop(0)):
                raise OSError(number, "made up")
            self.name = address[0], address[1] or 50_000

        def setsockopt(self, level, option, value):
            if (level, option) == (socket.IPPROTO_IPV6, socket.IPV6_V6ONLY):
                if value in system.refused_modes:
                    system.refused_modes = ()
                    raise OSError(errno.ENOPROTOOPT, "made up")
                system.ipv6_only[self.type] = value

        def getsockname(self):
            return self.name

        def listen(self, backlog):
            pass

    replace_sockets(monkeypatch, bind, Fake)
    for module in (bind, binding):
        pretend_platform(monkeypatch, module, "linux")
    return system


async def bound_host(host, port=7946):
    udp, tcp = await bind.bind_both(Address(host, port))
    with udp, tcp:
        return udp.getsockname()[0]


def resolving_to(monkeypatch, *hosts):
    async def look_up(_, port, *, flags):
        return [(socket.AF_INET, (host, port)) for host in hosts]

    monkeypatch.setattr(bind, "look_up", look_up)


@pytest.mark.parametrize("lacking", [errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT])
async def test_a_name_is_bound_to_its_first_address_that_the_host_has(system, monkeypatch, lacking):
    resolving_to(monkeypatch, "127.0.0.2", "127.0.0.3")
    system.errors = [lacking]
    assert await bound_host("name") == "127.0.0.3"
    system.errors = [lacking] * 2
    with pytest.raises(OSError, match="made up"):
        await bound_host("name")


@pytest.mark.parametrize(("number", "port"), [(errno.EADDRINUSE, 7946), (errno.EACCES, 0)])
async def test_other_errors_try_no_other_address_and_no_other_port(
    system, monkeypatch, number, port
):
    resolving_to(monkeypatch, "127.0.0.2", "127.0.0.3")
    system.errors = [number]
    with pytest.raises(OSError, match="made up"):
        await bound_host("name", port)
    assert system.binds == [(TCP, "127.0.0.2", port)]


async def test_a_name_without_addresses_cannot_be_bound(monkeypatch):
    resolving_to(monkeypatch)
    with pytest.raises(OSError, match="cannot bind name:0: the host name resolves to no address"):
        await open_socket_transport("name", 0)


@pytest.mark.parametrize("platform", ["linux", "darwin"])
async def test_tcp_chooses_the_port_in_every_attempt(system, monkeypatch, platform):
    pretend_platform(monkeypatch, bind, platform)
    system.errors = [None, errno.EADDRINUSE]
    await bound_host(LOOPBACK, 0)
    assert system.binds == [(TCP, LOOPBACK, 0), (UDP, LOOPBACK, 50_000)] * 2


@pytest.mark.parametrize(
    ("platform", "host", "tested"),
    [
        ("linux", LOOPBACK, []),
        ("darwin", LOOPBACK, ["0.0.0.0"]),
        ("darwin", "::1", ["::"]),
        ("win32", "::", ["::1", LOOPBACK]),
    ],
)
def test_overlapping_addresses_are_tested_where_they_do_not_conflict(
    system, monkeypatch, platform, host, tested
):
    pretend_platform(monkeypatch, bind, platform)
    assert not bind.is_taken(Address(host, 7946))
    assert system.binds == [(TCP, each, 7946) for each in (host, *tested)]


def test_a_port_is_vacant_only_if_it_can_be_bound_and_nothing_overlaps(system, monkeypatch):
    address = Address(LOOPBACK, 7946)
    pretend_platform(monkeypatch, bind, "win32")
    assert bind.is_vacant(address)
    system.errors = [None, None, errno.EADDRINUSE]  # only the wildcard is in use
    assert not bind.is_vacant(address)
    system.errors = [errno.EADDRNOTAVAIL] * 2
    assert not bind.is_vacant(address)
    assert not bind.is_taken(address)


@pytest.mark.parametrize(("host", "ipv6_only"), [("::", 0), ("::1", 1)])
async def test_only_the_wildcard_is_dual_stack(system, host, ipv6_only):
    await bound_host(host)
    assert system.ipv6_only == {UDP: ipv6_only, TCP: ipv6_only}


async def test_a_socket_that_cannot_be_limited_to_ipv6_is_not_used(system):
    system.refused_modes = (1,)
    with pytest.raises(OSError, match="made up"):
        await bound_host("::1")


@needs_ipv6
async def test_without_dual_stack_sockets_a_transport_does_not_give_up_ipv4(here, monkeypatch):
    before = here.local_address
    monkeypatch.setattr(bind, "is_dual", lambda _: False)
    with pytest.raises(OSError, match="no dual-stack sockets"):
        here._add_ipv6()
    assert here.local_address == before


def test_halving_the_receive_buffer_ends_if_no_size_is_accepted():
    sizes = []

    def refuse(level, option, size):
        sizes.append(size)
        raise OSError(errno.ENOBUFS, "made up")

    bind.raise_receive_buffer(SimpleNamespace(setsockopt=refuse), 5)
    assert sizes == [5, 2, 1]


# -- arguments --------------------------------------------------------------------------


@pytest.mark.parametrize("port", [1, 65_535])
async def test_the_lowest_and_highest_port_reach_the_system(system, port):
    system.errors = [errno.EACCES]
    with pytest.raises(OSError, match=f"cannot bind 0.0.0.0:{port}: made up") as caught:
        await open_socket_transport("", port)
    assert type(caught.value) is PermissionError


@pytest.mark.parametrize("receive_buffer", [1, 2**31 - 1])
async def test_the_extremes_of_the_sizes_are_accepted(receive_buffer):
    sizes = {"packet_limit": 1, "receive_buffer": receive_buffer}
    async with await open_socket_transport(LOOPBACK, 0, **sizes) as transport:
        assert transport.packet_limit == 1


async def test_an_unknown_name_keeps_the_type_of_the_resolvers_error():
    with pytest.raises(socket.gaierror, match="cannot bind unknown:0: name or service not known"):
        await open_socket_transport("unknown", 0)


@pytest.mark.parametrize("host", ["127.0.0.1:7946", "[::1]:7946"])
async def test_a_host_with_a_port_is_refused_with_advice(host):
    with pytest.raises(ValueError, match="pass the port as the second argument"):
        await open_socket_transport(host)


def test_opening_outside_trio_says_what_to_use_instead():
    with pytest.raises(RuntimeError, match="use open_member instead"):
        open_socket_transport(LOOPBACK, 0).send(None)
