"""Finds the address to tell others when a transport listens on all interfaces."""

from __future__ import annotations

import logging
import socket
import struct
from contextlib import suppress
from typing import TYPE_CHECKING

from trio_gossip._model.addresses import Address
from trio_gossip_transports._sockets.addresses import address_of, parse_literal

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

_logger = logging.getLogger("trio_gossip_transports.advertising")

# Addresses kept for documentation: a route to them is a route to "somewhere else".
_ELSEWHERE = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}

# Groups beyond the own link (RFC 5771, RFC 4291): the source has to be an address for others.
_GROUPS = {socket.AF_INET: "239.255.255.250", socket.AF_INET6: "ff0e::1"}

_PEERS_ASKED = 8
"""Peers whose routes are looked at: one is enough, unless it is on this host."""


def find_advertised(bound: Address, *, is_dual: bool) -> Address:
    """The address to tell others when bound to all interfaces and nobody is known yet.

    In this order, IPv4 before IPv6: the source of the default route, the address of an interface,
    loopback with a logged warning.

    Args:
        bound: ``0.0.0.0`` or ``::``, and the port.
        is_dual: ``::`` takes IPv4 too.
    """
    is_ipv6 = ":" in bound.host
    families = [socket.AF_INET] if is_dual or not is_ipv6 else []
    families += [socket.AF_INET6] if is_ipv6 else []
    for family in families:
        host = _source_towards(_ELSEWHERE[family], family)
        if host is not None:
            return Address(host, bound.port)
    for family in families:
        for host in _on_interfaces(family):
            return Address(host, bound.port)
    loopback = "127.0.0.1" if socket.AF_INET in families else "::1"
    _logger.warning(
        "listening on %s, but no interface has an address for others yet; telling them %s",
        bound,
        loopback,
    )
    return Address(loopback, bound.port)


def find_again(
    told: Address,
    peers: Sequence[Address],
    families: Collection[socket.AddressFamily],
    *,
    keep: bool,
) -> Address:
    """The address to tell ``peers`` now, by the system's routes; see ``Transport.address_for``."""
    if keep and _source_towards(told.host, _family_of(told.host)) == told.host:
        return told  # a route to oneself begins where it ends
    itself = None
    for place in [peer.host for peer in peers[:_PEERS_ASKED]]:
        family = _family_of(place)
        host = _source_towards(place, family) if family in families else None
        if host not in (None, place):
            return Address(host, told.port)
        # Members on one host, or another host that has this address as well: a member on a
        # different host knows better.
        itself = itself or host
    if itself is not None:
        is_ours = _source_towards(told.host, _family_of(told.host)) == told.host
        return told if is_ours else Address(itself, told.port)
    for family, place in _ELSEWHERE.items():
        host = _source_towards(place, family) if family in families else None
        if host is not None:
            return Address(host, told.port)
    if not _is_tellable(told.host):
        for family in families:
            for host in _on_interfaces(family):
                return Address(host, told.port)
    return told


def _on_interfaces(family: socket.AddressFamily) -> Iterator[str]:
    """Addresses of interfaces, also where no route leads any further: the system says from which
    one a packet to a group would leave. Connecting a UDP socket sends nothing.
    """
    try:
        interfaces = socket.if_nameindex()
    except OSError:  # this process has no more files
        return
    for index, _ in interfaces:
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            if family is socket.AF_INET6:
                probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, index)
            else:  # struct ip_mreqn of ip(7): a group, an address, an interface
                wanted = struct.pack("=4s4si", bytes(4), bytes(4), index)
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, wanted)
            probe.connect((_GROUPS[family], 9))
            host = address_of(probe.getsockname()).host
            if _is_tellable(host):
                yield host


def _family_of(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def _source_towards(host: str, family: socket.AddressFamily) -> str | None:
    """From which address packets to a host would leave; None for one that is of no use to others.
    Connecting a UDP socket sends nothing.
    """
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((host, 9))
        source = address_of(probe.getsockname()).host
        return source if _is_tellable(source) else None
    return None


def _is_tellable(host: str) -> bool:
    parsed = parse_literal(host)
    return parsed is not None and not (
        parsed.is_unspecified or parsed.is_loopback or parsed.is_link_local
    )
