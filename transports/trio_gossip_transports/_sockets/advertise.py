"""Selection of the advertised address for a transport that is bound to all interfaces.

The routing table is queried by connecting UDP sockets, which sends no packets.
"""

from __future__ import annotations

import socket
import struct
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

from trio_gossip._model.addresses import Address
from trio_gossip._util.logs import get_logger
from trio_gossip_transports._sockets.addresses import address_of, parse_literal
from trio_gossip_transports._sockets.links import Link, read_links

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Sequence

_logger = get_logger("trio_gossip_transports.advertising")

# Addresses reserved for documentation. They stand in for an arbitrary remote host.
_REMOTE_HOSTS = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}

# Multicast groups beyond link scope (RFC 5771, RFC 4291), for which the system must choose a
# routable source address.
_MULTICAST_GROUPS = {socket.AF_INET: "239.255.255.250", socket.AF_INET6: "ff0e::1"}

_PEERS_CHECKED = 8
"""Maximum number of peers whose routes are checked. One is enough, unless it is on this host."""


def find_advertised(bound: Address, *, is_dual: bool) -> Address:
    """Return the address to advertise for a wildcard bind, before any peer is known.

    The order of preference is the source address of the default route, the address of any
    interface, and finally loopback. At each step IPv4 is preferred to IPv6.

    Args:
        bound: ``0.0.0.0`` or ``::``, with the port.
        is_dual: Whether ``::`` also accepts IPv4.
    """
    is_ipv6 = ":" in bound.host
    families = [socket.AF_INET] if is_dual or not is_ipv6 else []
    families += [socket.AF_INET6] if is_ipv6 else []
    for family in families:
        host = _source_towards(_REMOTE_HOSTS[family], family)
        if host is not None:
            return Address(host, bound.port)
    for family in families:
        for host in _on_interfaces(family):
            return Address(host, bound.port)
    loopback = "127.0.0.1" if socket.AF_INET in families else "::1"
    # This matters only to a member with a seed on another host, which warns when it joins.
    _logger.info(
        "listening on %s, but no interface has a routable address yet; advertising %s",
        bound,
        loopback,
    )
    return Address(loopback, bound.port)


def has_address(family: socket.AddressFamily) -> bool:
    """Return whether this host has an address of a family at which other hosts may reach it."""
    return bool(_source_towards(_REMOTE_HOSTS[family], family) or any(_on_interfaces(family)))


def linked_ipv4_hosts() -> list[str]:
    """Return this host's address on each of its IPv4 networks."""
    links = read_links()
    return [host for host in _ipv4_hosts() if links.get(host) is not Link.NOTHING]


def has_lan(bound: Address) -> bool:
    """Return whether a broadcast from a bind address can leave this host."""
    links = read_links()
    hosts = _ipv4_hosts() if bound.is_wildcard else [bound.host]
    return any(links.get(host, Link.LAN) is Link.LAN for host in hosts)


def has_route(hosts: Collection[str]) -> bool:
    """Return whether a route leads to one of some other hosts, and its interface has a link."""
    links = read_links()
    for host in hosts:
        if not _is_advertisable(host):  # a link-local address needs no route
            return True
        source = _source_towards(host, _family_of(host))
        if source is not None and links.get(source) is not Link.NOTHING:
            return True
    return False


def _ipv4_hosts() -> list[str]:
    hosts = list(_on_interfaces(socket.AF_INET))
    if sys.platform == "win32":
        # Windows takes no ip_mreqn, but lists its addresses for an empty name.
        with suppress(OSError):
            hosts += [str(raw[0]) for *_, raw in socket.getaddrinfo("", 0, socket.AF_INET)]
    return [host for host in dict.fromkeys(hosts) if _is_advertisable(host)]


def is_local(host: str) -> bool:
    """Return whether an IP address is this host's: the route to it then has it as its source."""
    parsed = parse_literal(host)
    return bool(parsed and (parsed.is_loopback or _source_towards(host, _family_of(host)) == host))


def refresh_advertised(
    current: Address,
    peers: Sequence[Address],
    families: Collection[socket.AddressFamily],
    *,
    keep: bool,
    route: Callable[[str, socket.AddressFamily], str | None] | None = None,
) -> Address:
    """Return the address that currently routes to ``peers``; see ``Transport.address_for``."""
    route = route or _source_towards  # the test kit has its own
    if keep and route(current.host, _family_of(current.host)) == current.host:
        return current  # still local: the route to a local address has that address as its source
    local_host = None
    for target in [peer.host for peer in peers[:_PEERS_CHECKED]]:
        family = _family_of(target)
        host = route(target, family) if family in families else None
        if host not in (None, target):
            return Address(host, current.port)
        # The peer is on this host, or on another host that has the same address. The route to a
        # peer on a different host is a better guide, so keep looking.
        local_host = local_host or host
    # Only such peers have a route. They are no reason to give up an address that is still ours.
    if local_host is not None:
        is_kept = route(current.host, _family_of(current.host)) == current.host
        return current if is_kept else Address(local_host, current.port)
    # No peer has a route, so try the default route.
    for family, target in _REMOTE_HOSTS.items():
        host = route(target, family) if family in families else None
        if host is not None:
            return Address(host, current.port)
    # Without any route, an interface's address is a guess. It replaces only an address that other
    # hosts cannot use, such as loopback.
    if not _is_advertisable(current.host):
        for family in families:
            for host in _on_interfaces(family):
                return Address(host, current.port)
    return current


def _on_interfaces(family: socket.AddressFamily) -> Iterator[str]:
    """Yield the advertisable addresses of the interfaces, including those without a route.

    Each address is found as the source that the system would use for a multicast packet on that
    interface.
    """
    try:
        interfaces = socket.if_nameindex()
    except OSError:  # out of file descriptors
        return
    for index, _ in interfaces:
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            if family is socket.AF_INET6:
                probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, index)
            else:  # struct ip_mreqn of ip(7): group, address, interface index
                wanted = struct.pack("=4s4si", bytes(4), bytes(4), index)
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, wanted)
            probe.connect((_MULTICAST_GROUPS[family], 9))
            host = address_of(probe.getsockname()).host
            if _is_advertisable(host):
                yield host


def _family_of(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def _source_towards(host: str, family: socket.AddressFamily) -> str | None:
    """Return the source address for packets to ``host``, or None if it cannot be advertised."""
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((host, 9))
        source = address_of(probe.getsockname()).host
        return source if _is_advertisable(source) else None
    return None


def _is_advertisable(host: str) -> bool:
    parsed = parse_literal(host)
    return parsed is not None and not (
        parsed.is_unspecified or parsed.is_loopback or parsed.is_link_local
    )
