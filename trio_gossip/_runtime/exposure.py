"""A startup warning for members that listen on a reachable address without encryption."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING

from trio_gossip._model.addresses import canonical_host
from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.transport import Transport

logger = get_logger("trio_gossip.exposure")


def warn_if_exposed(transport: Transport) -> None:
    """Log a warning if other hosts can reach the transport and it is unprotected.

    Only loopback is exempt. Private networks are not: anybody on the same office, cloud or public
    network as this host can send to it.
    """
    if transport.is_protected or not is_reachable(transport.local_address):
        return
    logger.warning(
        "listening on %s without encryption: anybody who can reach this port can list, forge and"
        " remove members. Unless a firewall blocks untrusted hosts, give all members a keyring,"
        " or send packets over TLS. A program reads TRIO_GOSSIP_KEY only with env=True",
        transport.local_address,
    )


def is_reachable(address: Address) -> bool:
    """Return whether other hosts can send to ``address``.

    A host that is not an IP address does not belong to a real network, and counts as unreachable.
    """
    host = _parsed(address)
    return host is not None and not host.is_loopback


def is_loopback(address: Address) -> bool:
    """Return whether ``address`` is a loopback IP address."""
    host = _parsed(address)
    return host is not None and host.is_loopback


def _parsed(address: Address) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(canonical_host(address.host.partition("%")[0]))
    except ValueError:
        return None


def is_alias(transport: Transport, advertised: Address, address: Address) -> bool:
    """Return whether a member that advertises loopback also listens at another address.

    All its peers are on its host, so that address means the same to them.
    """
    locator = transport.locator
    if locator is None or not is_loopback(advertised):
        return False
    return address.port == transport.local_address.port and locator.is_own(address.host)
