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
    offered = [each for each in records if each.address.host and each.address.port]
    if records and not offered:
        raise OSError("its SRV records say that the service is not available")

    def rank(record: ServiceRecord) -> tuple[int, float]:
        # Sorting by this draws each next record with a probability in proportion to its weight.
        draw = 1.0 - random.Random(f"{seed} {record.address}").random()
        return record.priority, -math.log(draw) / (record.weight or 1 / 65536)

    domain = service._replace(host=re.sub(r"^(_[^.]*\.)+", "", service.host))
    hosts = [each.address for each in sorted(offered, key=rank)[:SEEDS_MAX]] or [domain]
    found: dict[Address, list[Address]] = {}
    error = OSError("its SRV records lead to no address" if records else "it has no SRV records")

    async def add(address: Address) -> None:
        nonlocal error
        try:
            found[address] = await resolve(transport, address)
        except OSError as failure:
            error = failure if is_temporary(failure) else error

    async with trio.open_nursery() as nursery:
        for address in hosts:
            nursery.start_soon(add, address)
    if not found:
        raise error
    return list(dict.fromkeys(target for each in hosts for target in found.get(each, ())))


async def find_advertised(wanted: Address, transport: Transport) -> Address:
    """Resolve an advertised host name, because datagrams can only be sent to IP addresses.

    Raises:
        OSError: The name does not resolve.
    """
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
