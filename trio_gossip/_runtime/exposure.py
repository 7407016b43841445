"""Says once, at the start, when a cluster listens where strangers can reach it, in the clear."""

from __future__ import annotations

import ipaddress
import logging
from typing import TYPE_CHECKING

from trio_gossip._model.addresses import canonical_host

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.transport import Transport

logger = logging.getLogger("trio_gossip.exposure")


def warn_if_exposed(transport: Transport) -> None:
    """Log one warning if others can reach the transport and nothing protects it.

    Private networks are no exception: anybody who shares an office, a cloud or a coffee house with
    this host can send to it. Only loopback is.
    """
    if transport.is_protected or not is_reachable(transport.local_address):
        return
    logger.warning(
        "listening on %s without encryption: anybody who reaches it can read, invent and remove"
        " members. Unless a firewall keeps strangers out, give agents --keyring or --tls-packets,"
        ' and programs open_member(keyring=...), or a TLSTransport with packets="streams"',
        transport.local_address,
    )


def is_reachable(address: Address) -> bool:
    """Whether other hosts can send to it. Names are no addresses of the real network."""
    host = _parsed(address)
    return host is not None and not host.is_loopback


def is_loopback(address: Address) -> bool:
    """Whether it leads each host to itself."""
    host = _parsed(address)
    return host is not None and host.is_loopback


def _parsed(address: Address) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(canonical_host(address.host.partition("%")[0]))
    except ValueError:
        return None
