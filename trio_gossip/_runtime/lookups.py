"""Lookups of host names and SRV records. Whatever goes wrong in one, it only raises OSError."""

from __future__ import annotations

import errno
import math
import random
import re
import socket
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._util.logs import get_logger
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.engine._anti_entropy.rejoin import SEEDS_MAX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.locator import ServiceRecord
    from trio_gossip.transport import Transport

logger = get_logger("trio_gossip.joining")

OWN_NAME_SECONDS: Final = 2.0
"""Maximum seconds that startup waits for an advertised host name to resolve."""

_NO_SUCH_NAME: Final = (None, socket.EAI_NONAME, getattr(socket, "EAI_NODATA", None))
"""The error numbers of a definite answer. An error without a number is one too.

Some resolvers also give these while the name server is down, as with
``hosts: files dns myhostname`` in ``/etc/nsswitch.conf``.
"""

_LEAST_WEIGHT: Final = 1 / 65536
"""Stands in for an SRV record's weight of 0, to which RFC 2782 gives a very small chance."""


def is_temporary(error: OSError) -> bool:
    """Return whether a lookup has failed without an answer, so that the name may well exist."""
    return error.errno not in _NO_SUCH_NAME


@contextmanager
def _as_failed_lookup() -> Generator[None]:
    try:
        yield
    except OSError:
        raise
    except Exception as error:  # a resolver's configuration can change under a running member
        raise OSError(errno.EAGAIN, f"{type(error).__name__}: {error}") from error


async def resolve(transport: Transport, address: Address) -> list[Address]:
    """Return the addresses of a host, of which there is at least one."""
    with _as_failed_lookup():
        targets = await transport.resolve(address)
    if not targets:
        raise OSError("it resolves to no address")
    return targets


def _in_order_of_preference(records: list[ServiceRecord], seed: str) -> list[ServiceRecord]:
    """Sort SRV records by priority, and those of equal priority at random, by their weights."""

    def rank(record: ServiceRecord) -> tuple[int, float]:
        # Sorting by this draws each next record with a probability in proportion to its weight.
        # The draw depends only on the seed and the record, so each lookup gives the same order.
        draw = 1.0 - random.Random(f"{seed} {record.address}").random()
        return record.priority, -math.log(draw) / (record.weight or _LEAST_WEIGHT)

    return sorted(records, key=rank)


def _domain_of(service: Address) -> Address:
    """Return a service's name without its leading labels, such as ``_gossip._tcp.``."""
    return service._replace(host=re.sub(r"^(_[^.]*\.)+", "", service.host))


async def resolve_service(
    transport: Transport,
    service: Address,
    look_up: Callable[[str], Awaitable[list[ServiceRecord]]] | None,
    seed: str,
) -> list[Address]:
    """Resolve SRV records and their hosts, in the order of RFC 2782.

    A host that does not resolve is skipped. If there are no records, as on a simulated network,
    the service's domain is used. ``seed`` determines this member's order among equal priorities.
    """
    with _as_failed_lookup():
        records = [] if look_up is None else await look_up(service.host)
    if records:
        # A record without a host or a port is how a domain says that it has no such service.
        offered = [record for record in records if record.address.host and record.address.port]
        if not offered:
            raise OSError("its SRV records say that the service is not available")
        hosts = [record.address for record in _in_order_of_preference(offered, seed)[:SEEDS_MAX]]
        error = OSError("its SRV records lead to no address")
    else:
        hosts = [_domain_of(service)]
        error = OSError("it has no SRV records")

    found: dict[Address, list[Address]] = {}

    async def resolve_host(host: Address) -> None:
        nonlocal error
        try:
            found[host] = await resolve(transport, host)
        except OSError as failure:
            if is_temporary(failure):  # then the caller must not conclude that there is no address
                error = failure

    async with ProtectedNursery() as nursery:
        for host in hosts:
            nursery.start_soon(resolve_host, host)
    if not found:
        raise error
    targets = [target for host in hosts for target in found.get(host, ())]
    return list(dict.fromkeys(targets))  # without duplicates, and in the same order


async def find_advertised(wanted: Address, transport: Transport) -> Address:
    """Resolve an advertised host name, because datagrams can only be sent to IP addresses."""
    targets = await resolve(transport, wanted)
    if len(targets) > 1:
        # The name may also resolve to the other address family, on which this member does not
        # listen. With a single address the transport is not consulted: it may have no address.
        is_ipv6 = ":" in transport.advertise_address.host
        targets.sort(key=lambda target: (":" in target.host) is not is_ipv6)
    return targets[0]


async def try_find_advertised(wanted: Address, transport: Transport) -> Address | None:
    """Resolve an advertised name at startup; return None if the lookup fails or is too slow."""
    reason = "the lookup timed out"
    with trio.move_on_after(OWN_NAME_SECONDS):
        try:
            return await find_advertised(wanted, transport)
        except OSError as error:
            reason = str(error)
    logger.warning("advertise %s: unknown host (%s); the lookup will be retried", wanted, reason)
    return None
