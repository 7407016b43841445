"""Seeds: the addresses and names through which a member finds its cluster."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from trio_gossip._model.addresses import (
    PORT_DEFAULT,
    Address,
    is_ip,
    parse_address,
    split_seeds,
)
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.quoting import quoted

if TYPE_CHECKING:
    from collections.abc import Iterable

NEXT_PORTS: Final = range(17946, 18458)
"""Ports for the processes of a host that find 7946 in use. Each takes the first free one."""

SIGNPOST_PORTS: Final = NEXT_PORTS[-256:]
"""Ports from which a cluster's name picks two, at which its processes tell their own ports."""

NEAR_PORTS: Final = 17
"""Number of ports, counting from 7946, that members without beacons take and search."""

LAN: Final = "lan+broadcast"
"""The seed that stands for the members on the local IPv4 networks. No host has such a name."""

LAN_PORT: Final = SIGNPOST_PORTS[0] - 1
"""The UDP port on which all members with that seed hear broadcasts."""

ASKING_PORTS: Final = range(LAN_PORT - 1, NEXT_PORTS.start - 1, -1)
"""The UDP ports from which a member broadcasts, in order of preference. A firewall does not take
the responses for replies, so they must arrive at a port that is open.
"""

_NUMBERS: Final = re.compile(r"[0-9.]+")
_PREFIX: Final = re.compile(r"(dns|dnssrv|dnssrvnoa)\+", re.IGNORECASE)
_NOT_IN_NAMES: Final = re.compile(r"[^\w.\-\x80-\U0010ffff]|^\.|\.\.")


class Seed(NamedTuple):
    """A parsed seed.

    Attributes:
        address: The host, with the default port if none was given.
        has_port: Whether the seed means that port only, rather than any member on the host.
        is_service: Whether the host is the name of DNS SRV records, which give hosts and ports.
    """

    address: Address
    has_port: bool = True
    is_service: bool = False

    @property
    def is_lan(self) -> bool:
        """Return whether this is the seed :data:`LAN`."""
        return self.address.host == LAN

    @property
    def name_error(self) -> str | None:
        """Return why no DNS lookup of this seed can ever succeed, or None if one may."""
        host = self.address.host
        found = None if is_ip(host) or self.is_lan else _NOT_IN_NAMES.search(host)
        return found and f"not a valid host name, because of {found[0]!r}"


def member_ports() -> list[int]:
    """Return the ports that a member without a port of its own may have, in order of preference."""
    return [PORT_DEFAULT, *NEXT_PORTS]


def seed_texts(seeds: Any) -> list[str]:
    """Return one string for each seed in the argument of ``join``."""
    if seeds.__class__ in (str, bytes, Address) or not hasattr(seeds, "__iter__"):
        raise TypeError(f"seeds must be a list of strings, not {type(seeds).__name__}")
    texts: list[str] = []
    for seed in seeds:
        if not isinstance(seed, str | Address):
            raise TypeError(f"a seed must be a string or an Address, not {type(seed).__name__}")
        texts += split_seeds(seed) if isinstance(seed, str) else [str(seed)]
    return texts


def names_lan(texts: Iterable[str]) -> bool:
    """Return whether one of some seeds is :data:`LAN`, in any letter case."""
    return any(text.lower() == LAN for text in texts)


def lan_error(wire: str, cluster: str | None, *, has_keys: bool) -> str | None:
    """Return why a member must not have the seed :data:`LAN`, or None if it may."""
    if wire != "native":
        return f"the seed {LAN} needs the native protocol; with {wire}, list addresses instead"
    if not cluster:
        return f"the seed {LAN} needs a cluster name, which no other site on the network has"
    if not has_keys:
        return (
            f"the seed {LAN} needs a keyring or certificates, and no plain traffic, or this member"
            " would join strangers on whichever network it is"
        )
    return None


def parse_seed(seed: str) -> Seed:
    """Parse ``HOST[:PORT]``, ``dns+HOST[:PORT]``, ``dnssrv+NAME`` or ``lan+broadcast``.

    Raises:
        LocalProtocolError: The seed is malformed, or can never be dialled.
    """
    if names_lan([seed]):
        return Seed(Address(LAN, LAN_PORT))
    prefix = _PREFIX.match(seed)
    text = seed[prefix.end() :] if prefix else seed
    try:
        address = parse_address(text, default_port=PORT_DEFAULT)
    except ValueError as error:
        raise LocalProtocolError(str(error)) from None
    if address.host.lower().startswith("lan+"):
        raise LocalProtocolError(f"{quoted(seed)} must be just {LAN}, which finds every port")
    if not address.port or address.is_wildcard:
        raise LocalProtocolError(f"{quoted(seed)} is not an address that can be dialled")
    # A link-local address does not say on which link it is.
    if address.host.lower().startswith("fe80:") and "%" not in address.host:
        raise LocalProtocolError(f"{quoted(seed)} needs an interface, such as {address.host}%eth0")
    # A resolver would take a mistyped address, such as 10.0.1, for a short form of another one.
    if _NUMBERS.fullmatch(address.host) and not is_ip(address.host):
        raise LocalProtocolError(f"{quoted(seed)} is not a valid IP address or host name")
    # The resolver encodes a name in this way, which fails for an empty or overlong label. A host
    # with a colon is an IPv6 address.
    if ":" not in address.host:
        try:
            address.host.encode("idna")
        except UnicodeError as error:
            raise LocalProtocolError(f"{quoted(seed)} is not a valid host name: {error}") from None
    has_port = parse_address(text, default_port=0).port != 0
    is_service = prefix is not None and prefix[1].lower() != "dns"
    # SRV records have a name, and supply the ports themselves.
    if is_service and (has_port or is_ip(address.host)):
        raise LocalProtocolError(f"{quoted(seed)} must be the name of SRV records, without a port")
    return Seed(address, has_port or is_service, is_service)
