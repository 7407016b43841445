"""Conversion between socket addresses and the canonical ``Address`` that members compare."""

from __future__ import annotations

import errno
import ipaddress
import socket
from typing import TYPE_CHECKING, TypeAlias, cast

from trio_gossip._model.addresses import Address, canonical_host
from trio_gossip._util.blocking_work import getaddrinfo
from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from collections import Counter

SocketAddress: TypeAlias = tuple[str, int] | tuple[str, int, int, int]
"""A socket address: host and port, and for IPv6 also the flow label and scope ID."""

_logger = get_logger("trio_gossip_transports.socket_addresses")

_CACHED_ADDRESSES_MAX = 4096
"""Maximum number of cached conversions per direction; a full cache is cleared. This fits a cluster
of the same size, and a flood of forged sources costs no more than having no cache.
"""

_SCOPES = 2**32


def address_of(raw: SocketAddress) -> Address:
    """Return the canonical form of a socket address. IPv4-mapped IPv6 becomes plain IPv4."""
    host = canonical_host(raw[0])
    if len(raw) == 4 and raw[3] and "%" not in host:
        host = f"{host}%{raw[3]}"  # a link-local address is unusable without its scope ID
    return Address(host, raw[1])


def parse_literal(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse an IP literal, treating IPv4-mapped IPv6 as IPv4. Return None for a host name."""
    try:
        return ipaddress.ip_address(canonical_host(host))
    except ValueError:
        return None


async def look_up(host: str, port: int, *, flags: int = 0) -> list[tuple[int, SocketAddress]]:
    """Resolve a host to (family, socket address) pairs, best first.

    A name is resolved in a thread; an IP literal is resolved immediately.

    Raises:
        OSError: The host is unknown, or the lookup could not be started.
        ValueError: ``host`` is not a valid host name (a UnicodeError).
    """
    try:
        found = await getaddrinfo(host, port, flags=flags)
    except RuntimeError as error:  # the host's thread limit prevents a resolver thread
        raise OSError(errno.EAGAIN, f"cannot look up {host!r}: {error}") from error
    # The other address type, (int, bytes), occurs only in Python builds without IPv6.
    return [(family, cast("SocketAddress", raw)) for family, _, _, _, raw in found]


class AddressBook:
    """A two-way cache of conversions between ``Address`` and socket addresses, for one UDP socket.

    ``drops`` counts the datagrams with an unusable destination, by error name.
    """

    def __init__(self, *, supports_ipv4: bool, supports_ipv6: bool, drops: Counter[str]) -> None:
        self.sources: dict[SocketAddress, Address] = {}
        """Read directly by the transport, to avoid a method call per datagram."""
        self.targets: dict[Address, SocketAddress] = {}
        self._supports_ipv4 = supports_ipv4
        self._supports_ipv6 = supports_ipv6
        self._drops = drops

    def find_source(self, raw: SocketAddress) -> Address:
        """Convert and cache the source address of a datagram."""
        if len(self.sources) >= _CACHED_ADDRESSES_MAX:
            self.sources.clear()
        source = address_of(raw)
        self.sources[raw] = source
        return source

    def find_target(self, address: Address) -> SocketAddress | None:
        """Convert and cache a destination for ``sendto``, or count a drop and return None."""
        target = self._to_socket_address(address)
        if isinstance(target, str):
            if target == "EAFNOSUPPORT" and not self._drops[target]:  # warn only once
                _logger.warning(
                    "cannot send to %s: this member is bound to %s only; bind it to [::], or have"
                    " all members advertise addresses of one family",
                    address,
                    "IPv4" if self._supports_ipv4 else "IPv6",
                )
            self._drops[target] += 1
            return None
        if len(self.targets) >= _CACHED_ADDRESSES_MAX:
            self.targets.clear()
        self.targets[address] = target
        return target

    def _to_socket_address(self, address: Address) -> SocketAddress | str:
        """Return the socket address for ``sendto``, or the name of the error that prevents it.

        Only IP literals are accepted: ``sendto`` would resolve a name itself, blocking the whole
        process.
        """
        parsed = parse_literal(address.host)
        if parsed is None or not 0 < address.port < 65536:
            return "EADDRNOTAVAIL"
        if isinstance(parsed, ipaddress.IPv4Address):
            if not self._supports_ipv4:
                return "EAFNOSUPPORT"
            return (f"::ffff:{parsed}" if self._supports_ipv6 else str(parsed), address.port)
        if not self._supports_ipv6:
            return "EAFNOSUPPORT"
        host, _, scope = str(parsed).partition("%")
        number = _scope_number(scope)
        return "EADDRNOTAVAIL" if number is None else (host, address.port, 0, number)


def _scope_number(scope: str) -> int | None:
    """Return the index of an interface given by number or name, or None if it is invalid."""
    if not scope:
        return 0
    try:
        # The scope may come from a peer, so it can have any number of digits, or characters that
        # are illegal in an interface name.
        number = int(scope) if scope.isdecimal() else socket.if_nametoindex(scope)
    except (OSError, ValueError):
        return None
    return number if number < _SCOPES else None
