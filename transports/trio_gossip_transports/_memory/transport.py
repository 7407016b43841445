""":class:`MemoryTransport`: the transport for one endpoint of an in-memory network."""

from __future__ import annotations

import errno
import math
from heapq import heappop
from itertools import count
from typing import TYPE_CHECKING, Final, cast

import trio

from trio_gossip._model.addresses import Address
from trio_gossip._util.exports import exported_from
from trio_gossip.transport import Packet, Refused, Transport
from trio_gossip_transports._memory.fabric import MemoryStatistics
from trio_gossip_transports._memory.links import Signal
from trio_gossip_transports._memory.streams import MemoryStream, stream_pair
from trio_gossip_transports._util import ConflictDetector

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip_transports._memory.fabric import Endpoint, Fabric
    from trio_gossip_transports._memory.links import Path

BATCH_PACKETS_MAX: Final = 32
"""Maximum number of datagrams per receive call, as on real sockets."""

EPHEMERAL_PORTS: Final = range(49_152, 65_536)
"""Ports assigned automatically: as the source port of a stream, or in place of port 0."""

_BACKLOG: Final = 256
"""Length of the accept queue. Further dials wait for space, as with a kernel's backlog."""


@exported_from("trio_gossip_transports")
class MemoryTransport(Transport[MemoryStatistics]):
    """One endpoint of a :class:`MemoryNetwork`, created by :meth:`MemoryNetwork.transport`.

    The transport has no background task. Datagrams wait in a heap ordered by arrival time, and the
    receiver sleeps until the first is due.
    """

    def __init__(self, fabric: Fabric, endpoint: Endpoint) -> None:
        self._fabric = fabric
        self._endpoint = endpoint
        self._ports = count()
        self._is_closed = False
        self._receiving = ConflictDetector("another task is already receiving packets")
        self._accepting = ConflictDetector("another task is already accepting streams")

    @property
    def local_address(self) -> Address:
        """Return the host name and port of this endpoint."""
        return self._endpoint.address

    @property
    def packet_limit(self) -> int:
        """Return the maximum datagram size in bytes, which is the same across the network."""
        return self._fabric.packet_limit

    @property
    def is_protected(self) -> bool:
        """Return True, because no traffic leaves this process, whatever the addresses look like."""
        return True

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        """Send one datagram. See :meth:`Transport.send_packet`.

        Raises:
            TypeError: ``data`` is not bytes. Like a real network, this one cannot carry objects.
        """
        self._check_open()
        data = _as_bytes(data)
        if len(data) > self.packet_limit:
            raise ValueError(f"packet has {len(data)} bytes; the limit is {self.packet_limit}")
        self._fabric.send(self._endpoint, data, address)

    async def receive_packets(self) -> list[Packet]:
        """Wait for datagrams and return up to 32, or an empty batch if a refusal arrives first."""
        self._check_open()
        with self._receiving:
            while True:
                # The wait is the checkpoint, also if something has arrived already.
                await Signal.wait_any(self._endpoint.arrived, until=self._endpoint.next_arrival)
                packets = self.receive_packets_nowait()
                if packets or self._has_new_refusals():
                    return packets

    def receive_packets_nowait(self) -> list[Packet]:
        """Return up to 32 datagrams that have arrived, without waiting."""
        self._check_open()
        inbox = self._endpoint.inbox
        packets: list[Packet] = []
        while inbox and inbox[0][0] <= trio.current_time() and len(packets) < BATCH_PACKETS_MAX:
            packets.append(heappop(inbox)[2])
            self._fabric.count("delivered", self._endpoint)
        return packets

    def refusals_nowait(self) -> list[Refused]:
        """Return and clear up to 1,024 "port unreachable" reports."""
        self._check_open()
        self._has_new_refusals()
        refused, self._endpoint.refused = self._endpoint.refused, []
        return [Refused(address) for address in refused]

    def _has_new_refusals(self) -> bool:
        """Move due refusals out of the heap, and return whether there were any.

        Moving them ensures that each refusal wakes the receiver only once.
        """
        refusals = self._endpoint.refusals
        refused = self._endpoint.refused
        before = len(refused)
        while refusals and refusals[0][0] <= trio.current_time():
            refused.append(heappop(refusals)[2])
        return len(refused) > before

    async def open_stream(self, address: Address, peer_name: str | None = None) -> MemoryStream:
        """Open a stream, which takes one round trip.

        The call hangs while either direction is cut or a firewall drops the dial.

        Raises:
            ConnectionRefusedError: No transport is open at ``address``.
            trio.ClosedResourceError: The transport was closed before or during the call.
        """
        self._check_open()
        await trio.lowlevel.checkpoint()
        host = self._endpoint.address.host
        destination = self._fabric.route(host, address)
        source = self._fabric.source(*self._endpoint.address, address.host)
        ends = (host, source.host), (destination.host, address.host)
        there = self._fabric.path(host, destination.host)
        back = self._fabric.path(destination.host, host)
        due = math.nan  # when the round trip ends, or NaN if it has not begun
        while True:
            self._check_open()
            now = trio.current_time()
            peer = self._fabric.endpoints.get(destination)
            is_cut = there.cut_since is not None or back.cut_since is not None
            has_moved = any(self._fabric.has_lost(*end) for end in ends)
            if is_cut or has_moved or not there.faults.streams:
                due = math.nan  # restart the round trip once the path is restored
                await Signal.wait_any(self._endpoint.changed, there.changed, back.changed)
            elif math.isnan(due):
                due = now + there.stream_latency() + back.stream_latency()
            elif now < due:
                await Signal.wait_any(self._endpoint.changed, until=due)
            elif peer is None:
                self._fabric.count("dials_refused", self._endpoint)
                raise ConnectionRefusedError(errno.ECONNREFUSED, f"connection refused by {address}")
            elif len(peer.backlog) >= _BACKLOG:  # as in TCP, a full backlog delays a dial
                await Signal.wait_any(self._endpoint.changed, peer.changed)
            else:
                return self._connect(peer, there, back, address.host)

    async def accept_stream(self) -> tuple[MemoryStream, Address]:
        """Wait for an incoming stream. Its source port is not the peer's listening port."""
        self._check_open()
        with self._accepting:
            await trio.lowlevel.checkpoint()
            while True:
                self._check_open()
                if self._endpoint.backlog:
                    break
                await Signal.wait_any(self._endpoint.changed)
            accepted = self._endpoint.backlog.popleft()
            self._fabric.count("streams_accepted", self._endpoint)
            self._endpoint.changed.notify()  # a dial may be waiting for space in the backlog
            return accepted

    async def resolve(self, address: Address) -> list[Address]:
        """Return ``[address]``: in this network every name is an address, even an unknown one."""
        self._check_open()
        await trio.lowlevel.checkpoint()
        return [address]

    def statistics(self) -> MemoryStatistics:
        """Return the counters since this endpoint was opened. This also works after closing."""
        return MemoryStatistics(**self._endpoint.counts, queued=len(self._endpoint.inbox))

    def counted(self, names: Iterable[str]) -> list[int]:
        """Return the named counters, more cheaply than :meth:`statistics`. Excludes ``queued``."""
        counts = self._endpoint.counts
        return [counts.get(name, 0) for name in names]

    async def aclose(self) -> None:
        """Release the address, reset the open streams and wake all waiting tasks. Idempotent."""
        self._close()
        await trio.lowlevel.checkpoint()

    def _close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._fabric.remove(self._endpoint)
            self._endpoint.inbox.clear()
            self._endpoint.refusals.clear()
            self._endpoint.refused.clear()
            self._endpoint.backlog.clear()
            for stream in list(self._endpoint.streams):
                stream.close_now(is_reset=True)
            self._endpoint.changed.notify()
            self._endpoint.arrived.notify()

    def _check_open(self) -> None:
        if self._is_closed:
            raise trio.ClosedResourceError("the transport is closed")

    def _connect(self, peer: Endpoint, there: Path, back: Path, target: str) -> MemoryStream:
        ours, theirs = stream_pair(there, back, self._endpoint.forget_stream, peer.forget_stream)
        port = EPHEMERAL_PORTS[next(self._ports) % len(EPHEMERAL_PORTS)]
        source = self._fabric.source(self.local_address.host, port, target)
        self._endpoint.streams[ours] = source.host
        peer.streams[theirs] = target
        peer.backlog.append((theirs, source))
        peer.changed.notify()
        self._fabric.count("streams_opened", self._endpoint)
        return ours


def _as_bytes(data: object) -> bytes:
    if isinstance(data, bytes):
        return data
    if isinstance(data, bytearray | memoryview):
        # Copy the data, because the sender may modify its buffer before the datagram arrives.
        return bytes(cast("bytearray", data))
    raise TypeError(f"a packet must be bytes, not {type(data).__name__}")
