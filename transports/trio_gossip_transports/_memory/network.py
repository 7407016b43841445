""":class:`MemoryNetwork`: an in-process network for tests, with reproducible fault injection.

This module has the public calls that open endpoints, inject faults and heal links.
"""

from __future__ import annotations

import errno
import math
import random
from itertools import combinations
from typing import TYPE_CHECKING, Any, TypeAlias, Unpack

import attrs
import trio

from trio_gossip._model.addresses import PORT_DEFAULT, Address
from trio_gossip._util.exports import exported_from
from trio_gossip.transport import Transport
from trio_gossip_transports._memory.fabric import Endpoint, Fabric, MemoryStatistics
from trio_gossip_transports._memory.links import FaultChanges, Faults
from trio_gossip_transports._memory.transport import EPHEMERAL_PORTS, MemoryTransport

if TYPE_CHECKING:
    from collections.abc import Iterable

Host: TypeAlias = str | Address | Transport
"""A host in a fault injection call: its name, one of its addresses, or one of its transports."""


@exported_from("trio_gossip_transports")
class MemoryNetwork:
    """An in-memory network for transports in one process, by default with 0.5 ms latency only.

    All delays use trio's clock, so with :class:`trio.testing.MockClock` a slow network takes no
    real time. All randomness derives from ``seed``, separately for each direction between two
    hosts. Changing the faults does not affect datagrams that are already in flight.
    """

    def __init__(
        self,
        seed: int | None = 0,
        *,
        packet_limit: int = 1400,
        latency: float | tuple[float, float] = 0.0005,
        loss: float = 0.0,
        duplicate: float = 0.0,
        reorder: float = 0.0,
        hold: float = 0.02,
        inbox_limit: int = 1024,
    ) -> None:
        """Create a network with no hosts.

        Args:
            seed: Random seed. The same seed and the same sends produce the same faults. None picks
                a random seed.
            packet_limit: Maximum datagram size in bytes.
            latency: One-way delay in seconds, either fixed or a uniform range ``(low, high)``.
                Varying latency does not reorder datagrams.
            loss: Probability that a datagram is dropped.
            duplicate: Probability that a datagram arrives twice.
            reorder: Probability that a datagram is delayed, so that later ones overtake it.
            hold: Extra delay in seconds for a reordered datagram.
            inbox_limit: Maximum number of datagrams queued for one transport. Further datagrams are
                dropped.

        Raises:
            ValueError: An argument is out of range.
        """
        if packet_limit < 1 or inbox_limit < 1:
            raise ValueError("packet_limit and inbox_limit must be at least 1")
        self._fabric = Fabric(
            seed=random.SystemRandom().getrandbits(64) if seed is None else seed,
            packet_limit=packet_limit,
            inbox_limit=inbox_limit,
            faults=Faults(latency, loss, duplicate, reorder, hold),
        )

    @property
    def seed(self) -> int:
        """Return the seed. Pass it to a new network to reproduce the same faults."""
        return self._fabric.seed

    def transport(self, host: str, port: int = PORT_DEFAULT) -> MemoryTransport:
        """Open a transport at an address. Port 0 picks a free port.

        An address can be reused once its transport is closed.

        Raises:
            OSError: Another open transport has the address (``EADDRINUSE``).
            ValueError: ``host`` is empty or contains a colon, or ``port`` is out of range.
        """
        _check_host(host)
        if not 0 <= port <= 65535:
            raise ValueError(f"port must be from 0 to 65535, not {port}")
        ports = [port] if port else EPHEMERAL_PORTS
        free = (a for p in ports if (a := Address(host, p)) not in self._fabric.endpoints)
        address = next(free, None)
        if address is None:
            text = f"cannot bind {Address(host, port)}: address already in use"
            raise OSError(errno.EADDRINUSE, text)
        self._fabric.hosts.add(host)
        endpoint = Endpoint(address)
        self._fabric.endpoints[address] = endpoint
        return MemoryTransport(self._fabric, endpoint)

    def set_faults(self, **changes: Unpack[FaultChanges]) -> None:
        """Change the faults of all links, except those configured with :meth:`set_link`.

        Args:
            changes: ``latency``, ``loss``, ``duplicate``, ``reorder`` and ``hold``, as in the
                constructor. ``datagrams=False`` and ``streams=False`` simulate a firewall that
                drops datagrams or dials. A setting that is omitted or None keeps its value.
        """
        fabric = self._fabric
        fabric.faults = _changed(fabric.faults, changes)
        for key, path in fabric.paths.items():
            if key not in fabric.own_faults:
                path.change(fabric.faults)

    def set_link(
        self,
        source: Host,
        target: Host,
        *,
        one_way: bool = False,
        **changes: Unpack[FaultChanges],
    ) -> None:
        """Set the faults of one link, in both directions unless ``one_way`` is true.

        ``changes`` accepts the same settings as :meth:`set_faults`.
        """
        one = _host_of(source)
        other = _host_of(target)
        for key in [(one, other)] if one_way else [(one, other), (other, one)]:
            path = self._fabric.path(*key, create=True)
            path.change(_changed(path.faults, changes))
            self._fabric.own_faults.add(key)

    def add_address(self, host: Host, address: str) -> None:
        """Give a host an additional address, which becomes the source address of its packets.

        Traffic to the new address reaches the host. If several hosts share an address, each of them
        reaches itself there, all other hosts reach the first owner, and the owners send from an
        address that they do not share.
        """
        _check_host(address)
        owners = self._fabric.added.pop(address, [])
        self._fabric.added[address] = [*owners, _host_of(host)]

    def remove_address(self, host: Host, address: str) -> None:
        """Undo one call of :meth:`add_address`."""
        owners = self._fabric.added[address]
        owners.remove(_host_of(host))
        if not owners:
            del self._fabric.added[address]

    def partition(self, *groups: Host | Iterable[Host]) -> None:
        """Cut every link between hosts in different groups, in addition to any existing cuts.

        Across the partition, datagrams are dropped, dials hang and streams stall. A host that is in
        no group can still reach all hosts.

        Raises:
            ValueError: There are fewer than two groups, or a host is in two groups.
        """
        sides = [
            {_host_of(group)}
            if isinstance(group, str | Address | Transport)
            else {_host_of(host) for host in group}
            for group in groups
        ]
        if len(sides) < 2:
            raise ValueError("a partition needs at least two groups")
        for left, right in combinations(sides, 2):
            if left & right:
                raise ValueError(f"hosts in two groups: {', '.join(sorted(left & right))}")
        for left, right in combinations(sides, 2):
            for one in left:
                for other in right:
                    self.cut(one, other)
                    self.cut(other, one)

    def cut(self, source: Host, target: Host) -> None:
        """Cut one direction of a link, so that nothing from ``source`` reaches ``target``."""
        path = self._fabric.path(_host_of(source), _host_of(target), create=True)
        if path.cut_since is None:
            try:
                path.cut_since = trio.current_time()
            except RuntimeError:  # trio is not running yet, so nothing is in flight
                path.cut_since = -math.inf
            path.changed.notify()

    def mend(self, source: Host, target: Host) -> None:
        """Restore one direction after a cut or a partition. Does nothing if it is not cut."""
        path = self._fabric.path(_host_of(source), _host_of(target), create=True)
        path.cut_since = None
        path.changed.notify()

    def heal(self) -> None:
        """Remove all cuts and partitions. Stalled streams and hanging dials resume."""
        for path in self._fabric.paths.values():
            path.cut_since = None
            path.changed.notify()

    def statistics(self) -> MemoryStatistics:
        """Return the counters of the whole network, including its closed transports."""
        queued = sum(len(endpoint.inbox) for endpoint in self._fabric.endpoints.values())
        return MemoryStatistics(**self._fabric.counts, queued=queued)


def _check_host(host: str) -> None:
    if not host or ":" in host:
        raise ValueError(
            f"an in-memory host must be a non-empty name without a colon, not {host!r}"
        )


def _host_of(host: Host) -> str:
    if isinstance(host, Transport):
        return host.local_address.host
    return host.host if isinstance(host, Address) else host


def _changed(faults: Faults, changes: FaultChanges) -> Faults:
    named: dict[str, Any] = {name: value for name, value in changes.items() if value is not None}
    return attrs.evolve(faults, **named)
