""":class:`PacketInbox`: the receive queue shared by all TLS packet connections."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip.transport import Packet
from trio_gossip_transports._util import ConflictDetector

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address

BATCH_PACKETS_MAX: Final = 32
"""Maximum number of packets per receive call, as on sockets."""

INBOX_PACKETS_MAX: Final = 1024
"""Maximum number of packets waiting to be received. While the inbox is full, connections are not
read, so packets back up at the senders, each of which drops its oldest.
"""


class PacketInbox:
    """A bounded packet queue that follows the rules of :meth:`Transport.receive_packets`."""

    def __init__(self) -> None:
        self.received = 0
        """Total number of packets that have arrived."""
        self.bytes_received = 0
        """Total size of those packets in bytes."""
        self._packets: deque[Packet] = deque()
        self._has_packets = trio.Event()
        self._has_room = trio.Event()
        self._is_closed = False
        self._is_woken = False
        self._busy = ConflictDetector("another task is already receiving packets")

    def __len__(self) -> int:
        return len(self._packets)

    async def put(self, data: bytes, source: Address) -> None:
        """Add a packet, waiting while the inbox is full."""
        while len(self._packets) >= INBOX_PACKETS_MAX:
            if self._has_room.is_set():
                self._has_room = trio.Event()
            await self._has_room.wait()
        self._packets.append(Packet(data, source))
        self.received += 1
        self.bytes_received += len(data)
        self._has_packets.set()

    async def receive(self) -> list[Packet]:
        """Wait for packets and return up to 32, or possibly none after :meth:`wake`.

        This method is a checkpoint.

        Raises:
            trio.BusyResourceError: Another task is already in this call.
            trio.ClosedResourceError: The transport was closed before or during the call.
        """
        with self._busy:
            await trio.lowlevel.checkpoint()
            while not (packets := self.receive_nowait()) and not self._is_woken:
                self._has_packets = trio.Event()
                await self._has_packets.wait()
            self._is_woken = False
            return packets  # no await since they were dequeued, so cancellation cannot lose them

    def receive_nowait(self) -> list[Packet]:
        """Return up to 32 packets without waiting.

        Raises:
            trio.ClosedResourceError: The transport is closed.
        """
        if self._is_closed:
            raise trio.ClosedResourceError("the transport is closed")
        waiting = self._packets
        packets = [waiting.popleft() for _ in range(min(len(waiting), BATCH_PACKETS_MAX))]
        if packets:
            self._has_room.set()
        return packets

    def wake(self) -> None:
        """Make :meth:`receive` return even if the inbox is empty, to signal a new refusal."""
        self._is_woken = True
        self._has_packets.set()

    def close(self) -> None:
        """Close the inbox, and wake a waiting receiver."""
        self._is_closed = True
        self._has_packets.set()
