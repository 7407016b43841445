"""The shared state of an in-memory network: its endpoints, routes and datagrams in flight."""

from __future__ import annotations

import math
from collections import Counter, deque
from heapq import heappush
from itertools import count

import attrs
import trio

from trio_gossip._model.addresses import Address
from trio_gossip._util.exports import exported_from
from trio_gossip.transport import Packet
from trio_gossip_transports._memory.links import Faults, Path, Signal
from trio_gossip_transports._memory.streams import MemoryStream

_REFUSALS_MAX = 1024
"""Maximum number of unread refusals per endpoint. Further refusals are dropped."""


@exported_from("trio_gossip_transports")
@attrs.frozen
class MemoryStatistics:
    """Datagram and stream counters of an in-memory network, or of one of its transports.

    For a network, ``sent + duplicated`` equals the sum of ``delivered``, ``lost``, ``cut``,
    ``refused``, ``overflowed`` and ``queued``. For a transport, ``delivered``, ``overflowed``,
    ``queued`` and ``streams_accepted`` count incoming traffic, and the other fields count outgoing
    traffic.

    Attributes:
        sent: Calls of ``send_packet``.
        delivered: Datagrams returned to a receiver.
        lost: Datagrams dropped at random.
        duplicated: Extra copies made at random.
        reordered: Datagrams delayed at random, so that later ones can overtake them.
        cut: Datagrams dropped by a cut link, a partition or a firewall.
        refused: Datagrams sent to an address with no open transport, or whose destination closed
            before receiving them. A transport that opens at the address in the meantime does not
            receive them.
        overflowed: Datagrams dropped because the destination's inbox was full.
        queued: Datagrams in flight or waiting to be received.
        streams_opened: Successful dials.
        streams_accepted: Streams returned by ``accept_stream``.
        dials_refused: Dials that failed because no transport was open at the address.
    """

    sent: int = 0
    delivered: int = 0
    lost: int = 0
    duplicated: int = 0
    reordered: int = 0
    cut: int = 0
    refused: int = 0
    overflowed: int = 0
    queued: int = 0
    streams_opened: int = 0
    streams_accepted: int = 0
    dials_refused: int = 0


@attrs.define(eq=False)
class Endpoint:
    """The state of one open address, shared between the network and its transport."""

    address: Address
    inbox: list[tuple[float, int, Packet, Endpoint, Address]] = attrs.Factory(
        list[tuple[float, int, Packet, "Endpoint", Address]]
    )
    """A heap of (arrival time, sequence number, packet, sender, destination address). The sequence
    number breaks ties. The sender is stored as an endpoint, because another transport may have
    reopened its address by the time of arrival.
    """
    refusals: list[tuple[float, int, Address]] = attrs.Factory(list[tuple[float, int, Address]])
    """A heap of refusals in flight, ordered by arrival time."""
    refused: list[Address] = attrs.Factory(list[Address])
    """Refusals that have arrived, and were signalled to the receiver with an empty batch."""
    backlog: deque[tuple[MemoryStream, Address]] = attrs.Factory(
        deque[tuple[MemoryStream, Address]]
    )
    streams: dict[MemoryStream, str] = attrs.Factory(dict[MemoryStream, str])
    """The open streams, each with the address at which its peer sees this end."""
    counts: Counter[str] = attrs.Factory(Counter[str])
    changed: Signal = attrs.Factory(Signal)
    """Notified when the backlog changes, and when the transport closes."""
    arrived: Signal = attrs.Factory(Signal)
    """Notified when a datagram or a refusal arrives, and when the transport closes."""

    @property
    def next_arrival(self) -> float:
        """Return the arrival time of the first datagram or refusal, or infinity without one."""
        datagram = self.inbox[0][0] if self.inbox else math.inf
        refusal = self.refusals[0][0] if self.refusals else math.inf
        return min(datagram, refusal)

    def put(
        self, arrival: float, sequence: int, packet: Packet, sender: Endpoint, address: Address
    ) -> None:
        """Queue a datagram, and wake the receiver when it arrives."""
        heappush(self.inbox, (arrival, sequence, packet, sender, address))
        self.arrived.notify_at(arrival)

    def forget_stream(self, stream: MemoryStream) -> None:
        """Remove a closed stream from this endpoint."""
        self.streams.pop(stream, None)


@attrs.define(eq=False)
class Fabric:
    """The state of one network, and the routing of datagrams between its endpoints."""

    seed: int
    packet_limit: int
    inbox_limit: int
    faults: Faults
    own_faults: set[tuple[str, str]] = attrs.Factory(set[tuple[str, str]])
    paths: dict[tuple[str, str], Path] = attrs.Factory(dict[tuple[str, str], Path])
    hosts: set[str] = attrs.Factory(set[str])
    """All hosts that have ever opened a transport."""
    endpoints: dict[Address, Endpoint] = attrs.Factory(dict[Address, Endpoint])
    added: dict[str, list[str]] = attrs.Factory(dict[str, list[str]])
    """Additional addresses, each with the hosts that own it."""
    sequence: count[int] = attrs.Factory(count)
    counts: Counter[str] = attrs.Factory(Counter[str])

    def route(self, host: str, address: Address) -> Address:
        """Return the endpoint address that traffic from ``host`` to ``address`` reaches."""
        owners = self.added.get(address.host)
        if not owners:
            return address
        first = address.host if address.host in self.hosts else owners[0]
        return Address(host if host in owners else first, address.port)

    def source(self, host: str, port: int, target: str) -> Address:
        """Return the source address that receivers see on traffic from ``host`` to ``target``."""
        for address, owners in reversed(self.added.items()):
            if set(owners) == {host} and address not in self.hosts:
                return Address(address, port)
        return Address(host, port)

    def has_lost(self, host: str, address: str) -> bool:
        """Return whether a host has given up an address, which only the test kit's hosts do."""
        return False

    def path(self, source: str, target: str, *, create: bool = False) -> Path:
        """Return the path from ``source`` to ``target``.

        A host that has never opened a transport gets a path of its own only with ``create``.
        """
        key = source, target
        if key not in self.paths and not create:
            # Unknown hosts share one path, or paths would accumulate without limit.
            known = self.hosts
            key = source if source in known else "", target if target in known else ""
        path = self.paths.get(key)
        if path is None:
            path = Path(self.faults, self.seed, *key)
            self.paths[key] = path
        return path

    def count(self, name: str, endpoint: Endpoint) -> None:
        """Increment a counter of both the network and the endpoint, even if that has closed."""
        self.counts[name] += 1
        endpoint.counts[name] += 1

    def send(self, sender: Endpoint, data: bytes, address: Address) -> None:
        """Apply the path's faults to one datagram, and queue any surviving copies."""
        self.count("sent", sender)
        host, port = sender.address
        destination = self.route(host, address)
        path = self.path(host, destination.host)
        source = self.source(host, port, address.host)
        is_dropped = path.cut_since is not None or not path.faults.datagrams
        if is_dropped or self.has_lost(host, source.host):
            self.count("cut", sender)
            return
        arrivals, is_held = path.plan(trio.current_time())
        if not arrivals:
            self.count("lost", sender)
        if len(arrivals) > 1:
            self.count("duplicated", sender)
        if is_held:
            self.count("reordered", sender)
        target = self.endpoints.get(destination)
        packet = Packet(data, source)
        for arrival in arrivals:
            if target is None:
                self.refuse(sender, address, arrival)
            elif len(target.inbox) >= self.inbox_limit:
                self.count("overflowed", target)
            else:
                target.put(arrival, next(self.sequence), packet, sender, address)

    def refuse(self, sender: Endpoint, target: Address, arrival: float) -> None:
        """Send ``sender`` a "port unreachable" for ``target``, subject to return path faults."""
        self.count("refused", sender)
        back = self.path(self.route(sender.address.host, target).host, sender.address.host)
        kept = len(sender.refusals) + len(sender.refused)
        if back.cut_since is not None or kept >= _REFUSALS_MAX:
            return
        refusal_arrival = back.plan_refusal(arrival)
        # A transport that has reopened the sender's address did not send the datagram, so it must
        # not get the refusal.
        if refusal_arrival is not None and self.endpoints.get(sender.address) is sender:
            heappush(sender.refusals, (refusal_arrival, next(self.sequence), target))
            sender.arrived.notify_at(refusal_arrival)

    def remove(self, endpoint: Endpoint) -> None:
        """Release an address. Datagrams in flight to it are refused, and unread ones are lost."""
        del self.endpoints[endpoint.address]
        now = trio.current_time()
        for arrival, _, _, sender, address in sorted(endpoint.inbox):
            if arrival > now:
                self.refuse(sender, address, arrival)
            else:
                self.count("refused", sender)
