"""The choice of the advertised address, on a host whose routing table the test writes."""

import errno
import ipaddress
import socket
import struct
from contextlib import AbstractContextManager
from socket import AF_INET, AF_INET6

import pytest

from tests.kernel import needs_ipv6
from tests.transports.sockets.helpers import LOOPBACK, replace_sockets
from trio_gossip._model.addresses import Address
from trio_gossip_transports import open_socket_transport
from trio_gossip_transports._sockets import advertise

PORT = 7000
LAN = "10.1.0.2"
VPN = "10.2.0.2"
LAN6 = "fd01::2"
LOST = "10.9.0.2"
LAN_PEER = "10.1.0.5"
VPN_PEER = "10.2.0.5"
LAN6_PEER = "fd01::5"
FAR_PEER = "10.8.0.5"
BOTH = (AF_INET, AF_INET6)


class Host:
    """A host's interfaces, with one address each, and the sources of its default routes."""

    def __init__(self, addresses, defaults):
        self.addresses = [LOOPBACK, "::1", *addresses]
        self.defaults = defaults

    def if_nameindex(self):
        return [(index, f"eth{index}") for index, _ in enumerate(self.addresses, 1)]

    def sources_towards(self, target, interface):
        """Return the candidates for a packet's source, best first, of either family."""
        parsed = ipaddress.ip_address(target)
        if parsed.is_multicast:
            return [self.addresses[interface - 1]]
        if target in self.addresses:
            return [target]
        on_link = [own for own in self.addresses if own[:-1] == target[:-1]]
        return [*on_link, *self.defaults]


class Probe(AbstractContextManager):
    """A UDP socket that only looks up a route of a ``Host``."""

    def __init__(self, host, family):
        self._host = host
        self._is_ipv6 = family == AF_INET6
        self._interface = None
        self._source = None

    def __exit__(self, *_):
        return None

    def setsockopt(self, level, option, value):
        if self._is_ipv6:
            assert (level, option) == (socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF)
            self._interface = value
        else:
            assert (level, option) == (socket.IPPROTO_IP, socket.IP_MULTICAST_IF)
            [self._interface] = struct.unpack("=8xi", value)

    def connect(self, address):
        target, _ = address
        if (":" in target) != self._is_ipv6:
            raise OSError(errno.EAFNOSUPPORT, "another family")
        for source in self._host.sources_towards(target, self._interface):
            if (":" in source) == self._is_ipv6:
                self._source = source
                return
        raise OSError(errno.ENETUNREACH, "no route")

    def getsockname(self):
        return self._source, 50_000


@pytest.fixture
def host_with(monkeypatch):
    def configure(*addresses, defaults=()):
        host = Host(addresses, defaults)
        replace_sockets(
            monkeypatch,
            advertise,
            lambda family, _: Probe(host, family),
            if_nameindex=host.if_nameindex,
        )

    return configure


def refreshed(current, *peers, families=BOTH, keep=False):
    """Return the host that replaces ``current``, and check that the port stays."""
    addresses = [Address(peer, 1) for peer in peers]
    found = advertise.refresh_advertised(Address(current, PORT), addresses, families, keep=keep)
    assert found.port == PORT
    return found.host


# -- before any peer is known -----------------------------------------------------------


@pytest.mark.parametrize(
    ("addresses", "defaults", "on_ipv4", "on_ipv6", "on_both"),
    [
        pytest.param([LAN6, LAN, VPN], [LAN6, VPN], VPN, LAN6, VPN, id="two default routes"),
        pytest.param([LAN, LAN6], [LAN6], LAN, LAN6, LAN6, id="only IPv6 has a default route"),
        pytest.param([LAN6, LAN, VPN], [], LAN, LAN6, LAN, id="no default route"),
        pytest.param([LAN6], [], LOOPBACK, LAN6, LAN6, id="no IPv4"),
        pytest.param([LAN], [LAN], LAN, "::1", LAN, id="no IPv6"),
        pytest.param([], [], LOOPBACK, "::1", LOOPBACK, id="no address"),
    ],
)
def test_a_wildcard_advertises_the_best_address_of_its_families(
    host_with, addresses, defaults, on_ipv4, on_ipv6, on_both
):
    host_with(*addresses, defaults=defaults)
    for bound, is_dual, expected in (
        ("0.0.0.0", False, on_ipv4),
        ("::", False, on_ipv6),
        ("::", True, on_both),
    ):
        found = advertise.find_advertised(Address(bound, PORT), is_dual=is_dual)
        assert found == Address(expected, PORT)


@pytest.mark.parametrize("unusable", ["0.0.0.0", "127.0.0.2", "169.254.1.2", "fe80::2", "::"])
def test_an_address_that_other_hosts_cannot_use_is_passed_over(host_with, unusable):
    host_with(unusable, LAN, defaults=[unusable])
    assert advertise.find_advertised(Address("::", PORT), is_dual=True).host == LAN
    assert not advertise.has_address(AF_INET6)


def test_a_host_has_an_address_if_a_route_or_an_interface_shows_one(host_with):
    host_with(LAN)
    assert [advertise.has_address(family) for family in BOTH] == [True, False]
    host_with(defaults=[LAN6])  # as on a system that cannot list its interfaces
    assert [advertise.has_address(family) for family in BOTH] == [False, True]


def test_only_loopback_and_the_addresses_of_the_interfaces_are_local(host_with):
    host_with(LAN, LAN6, defaults=[LAN, LAN6])
    own = [LOOPBACK, "127.0.0.9", "::1", LAN, LAN6]
    others = [LAN_PEER, LAN6_PEER, LOST, "localhost"]
    assert [host for host in own + others if advertise.is_local(host)] == own


# -- later ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("current", "peers", "if_unknown", "if_known"),
    [
        pytest.param(LAN, [VPN_PEER], VPN, LAN, id="a peer on another interface"),
        pytest.param(LAN, [LAN6_PEER], LAN6, LAN, id="a peer of the other family"),
        pytest.param(LAN6, [VPN_PEER], VPN, LAN6, id="from IPv6 to IPv4"),
        pytest.param(VPN, [], LAN, VPN, id="no peers"),
        pytest.param(VPN, [LOOPBACK], LAN, VPN, id="a peer on loopback"),
        pytest.param(LAN, [LAN, VPN_PEER], VPN, LAN, id="a remote peer after a local one"),
        pytest.param(VPN, [LAN], VPN, VPN, id="only a local peer"),
        pytest.param(LAN6, [LAN], LAN6, LAN6, id="only a local peer, of the other family"),
        pytest.param(LOST, [VPN_PEER, LAN_PEER], VPN, VPN, id="lost, with remote peers"),
        pytest.param(LOST, [VPN], VPN, VPN, id="lost, with only a local peer"),
        pytest.param(LOST, [VPN, LAN, LOOPBACK], VPN, VPN, id="lost, with several local peers"),
        pytest.param(LOST, [LOOPBACK, VPN], VPN, VPN, id="lost, with loopback first"),
        pytest.param("fd01::9", [LAN6], LAN6, LAN6, id="lost on IPv6, with a local peer"),
        pytest.param(LOST, [], LAN, LAN, id="lost, without peers"),
        pytest.param(LOOPBACK, [], LAN, LAN, id="loopback"),
    ],
)
def test_the_address_follows_the_routes_unless_it_is_known_and_still_ours(
    host_with, current, peers, if_unknown, if_known
):
    host_with(LAN, VPN, LAN6, defaults=[LAN, LAN6])
    assert refreshed(current, *peers, keep=False) == if_unknown
    assert refreshed(current, *peers, keep=True) == if_known


def test_an_address_of_a_family_that_the_socket_lacks_is_never_chosen(host_with):
    host_with(LAN, LAN6, defaults=[LAN, LAN6])
    assert refreshed(LOST, LAN6_PEER, families=[AF_INET]) == LAN
    assert refreshed("fd01::9", LAN_PEER, families=[AF_INET6]) == LAN6


def test_a_peer_or_a_family_without_a_route_is_passed_over(host_with):
    host_with(LAN, VPN, LAN6, defaults=[LAN6])
    assert refreshed(LAN, FAR_PEER, VPN_PEER) == VPN
    assert refreshed(LAN, FAR_PEER) == LAN6


def test_only_the_first_peers_are_checked(host_with):
    host_with(LAN, VPN)
    unrouted = [FAR_PEER] * advertise._PEERS_CHECKED
    assert refreshed(LAN, *unrouted[1:], VPN_PEER) == VPN
    assert refreshed(LAN, *unrouted, VPN_PEER) == LAN


def test_without_any_route_an_interface_replaces_only_an_unusable_address(host_with):
    host_with(LAN, VPN, LAN6)
    assert refreshed(VPN) == VPN
    assert refreshed(LOST) == LOST
    assert refreshed(LOOPBACK) == LAN
    assert refreshed("a-name") == LAN
    assert refreshed("::1", families=[AF_INET6]) == LAN6
    host_with()
    assert refreshed(LOOPBACK) == LOOPBACK


# -- through the transport --------------------------------------------------------------


@pytest.mark.parametrize(
    ("bound", "for_ipv6_peer"), [("0.0.0.0", LAN), pytest.param("::", LAN6, marks=needs_ipv6)]
)
async def test_a_wildcard_transport_remembers_the_address_that_it_chose(
    host_with, bound, for_ipv6_peer
):
    host_with(LAN, VPN, LAN6, defaults=[LAN])
    async with await open_socket_transport(bound, 0) as transport:
        port = transport.local_address.port
        assert transport.advertise_address == Address(LAN, port)
        for peer, keep, expected in (
            (VPN_PEER, False, VPN),
            (LAN_PEER, True, VPN),
            (LAN6_PEER, False, for_ipv6_peer),
        ):
            assert transport.address_for([Address(peer, 1)], keep=keep) == Address(expected, port)
            assert transport.advertise_address == Address(expected, port)


async def test_a_transport_on_one_address_advertises_it_to_every_peer(host_with):
    host_with(LAN, defaults=[LAN])
    async with await open_socket_transport(LOOPBACK, 0) as transport:
        assert transport.address_for([Address(LAN_PEER, 1)], keep=False) == transport.local_address


@pytest.mark.parametrize(
    ("bound", "addresses", "own_host", "listens_on"),
    [
        ("0.0.0.0", [LAN], LOOPBACK, [LOOPBACK, LAN]),
        (LOOPBACK, [LAN], LOOPBACK, [LOOPBACK]),
        pytest.param("::", [LAN], LOOPBACK, [LOOPBACK, LAN], marks=needs_ipv6),
        pytest.param("::", [LAN6], "::1", [LOOPBACK, LAN6], marks=needs_ipv6),
    ],
)
async def test_the_locator_tells_the_addresses_of_the_transport_from_those_of_the_host(
    host_with, bound, addresses, own_host, listens_on
):
    host_with(*addresses)
    candidates = [LOOPBACK, LAN, LAN6, LAN_PEER]
    async with await open_socket_transport(bound, 0) as transport:
        locator = transport.locator
        assert locator.own_host == own_host
        assert list(filter(locator.is_own, candidates)) == listens_on
        assert list(filter(locator.is_local, candidates)) == [LOOPBACK, *addresses]
