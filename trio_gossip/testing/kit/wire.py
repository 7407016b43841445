"""A transport wrapper that traces a test member's traffic and simulates SIGSTOP and SIGKILL."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

import trio
from trio.abc import HalfCloseableStream

from trio_gossip._model.addresses import PORT_DEFAULT, Address
from trio_gossip.testing.kit.routes import Names
from trio_gossip.transport import (
    Packet,
    Refused,
    TransportWrapper,
    abort_stream,
    send_nowait,
    watch_stream,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.testing.trace import Trace
    from trio_gossip_transports import (
        MemoryStatistics,  # noqa: F401 - quoted in the base of Wire
        MemoryTransport,
    )


class Gate:
    """A barrier that all of a member's network waits pass through.

    While the gate is shut, no wait returns to the member, whether data has arrived or a timer has
    expired and cancelled the wait. When the gate opens, all such waits return immediately.
    """

    __slots__ = ("_opened", "is_dead", "is_shut", "stopped_tasks")

    def __init__(self) -> None:
        self.is_shut = False
        self.is_dead = False
        self._opened = trio.Event()
        self.stopped_tasks: list[trio.lowlevel.Task] = []
        """Tasks that were stopped between two steps; see ``trio_tasks``."""

    def shut(self) -> None:
        """Pause the process. It keeps its memory and its sockets."""
        self.is_shut = True

    def open(self) -> None:
        """Resume the process."""
        self.is_shut = False
        self._opened.set()
        self._opened = trio.Event()
        while self.stopped_tasks:
            trio.lowlevel.reschedule(self.stopped_tasks.pop())

    def kill(self) -> None:
        """Block all traffic permanently. The owner must cancel the process's tasks."""
        self.is_dead = True
        self.open()

    async def wait(self) -> None:
        """Wait while the gate is shut, deferring any cancellation.

        If the gate is open, this is not a checkpoint. If the process was killed, this never
        returns, but waits for the cancellation that follows.
        """
        while self.is_shut:
            # Shield the wait: the member's timers are cancellations, and they must fire late.
            with trio.CancelScope(shield=True):
                await self._opened.wait()
        if self.is_dead:
            await trio.sleep_forever()


class GatedStream(HalfCloseableStream):
    """A stream of a process that can be paused. The peer only notices that it goes silent.

    ``received`` is called with the data after each read.
    """

    def __init__(
        self, inner: HalfCloseableStream, gate: Gate, received: Callable[[bytes], None]
    ) -> None:
        self._inner = inner
        self._gate = gate
        self._received = received

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send all of ``data`` once the gate is open."""
        await self._gate.wait()
        try:
            await self._inner.send_all(data)
        finally:
            await self._gate.wait()

    def send_nowait(self, data: bytes) -> bytes | None:
        """Send what can be sent without blocking, unless the process is paused or dead."""
        if self._gate.is_shut or self._gate.is_dead:
            return data
        return send_nowait(self._inner, data)

    async def wait_send_all_might_not_block(self) -> None:
        """Wait for the gate to open, and then for buffer space."""
        await self._gate.wait()
        await self._inner.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        """Close the sending direction once the gate is open."""
        await self._gate.wait()
        await self._inner.send_eof()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Wait for data, and return it once the gate is open."""
        await self._gate.wait()
        try:
            data = bytes(await self._inner.receive_some(max_bytes))
        finally:
            await self._gate.wait()
        self._received(data)
        return data

    def watch(self, idle: float) -> bool:
        """Enable keepalive. The host answers the probes, so they do not detect a paused process."""
        return watch_stream(self._inner, idle)

    async def abort(self) -> None:
        """Abort the stream immediately, bypassing the gate."""
        await abort_stream(self._inner)

    async def aclose(self) -> None:
        """Close the stream, bypassing the gate: a paused process only closes streams as it dies."""
        await self._inner.aclose()


HELD_PACKETS_MAX: Final = 4096
"""Maximum number of outgoing packets queued until a paused member resumes. Others are dropped."""

_OUTCOMES: Final = {
    "lost": ("lose", "lost"),
    "cut": ("lose", "cut"),
    "refused": ("lose", "refused"),
    "duplicated": ("note", "sent twice"),
    "reordered": ("note", "held back"),
}
"""The trace record to add when sending a packet increments each of these transport counters."""


class Wire(TransportWrapper["MemoryStatistics"]):
    """A traced, pausable :class:`~trio_gossip_transports.MemoryTransport` for one process.

    Args:
        inner: The wrapped transport, which is closed together with this wrapper.
        trace: The trace that records every packet and stream.
        is_opaque: Returns whether to trace only the size of a packet. Beacons and encrypted packets
            have random bytes, which would change the trace's digest.

    Attributes:
        gate: The gate that pauses and kills the process, as seen from the network.
    """

    def __init__(
        self,
        name: str,
        inner: MemoryTransport,
        trace: Trace,
        names: Names | None = None,
        is_opaque: Callable[[], bool] = lambda: False,
    ) -> None:
        super().__init__(inner)
        self._memory = inner
        """The inner transport, under its exact type."""
        self._is_opaque = is_opaque
        self._names = names or Names()
        self.gate = Gate()
        self._name = name
        self._trace = trace
        self._held: deque[tuple[bytes, Address, str | None]] = deque()

    @property
    def place(self) -> Address:
        """Return the name of the host, and the port."""
        return self._memory.local_address

    # -- pausing ------------------------------------------------------------------------

    def pause(self) -> None:
        """Pause the process: queue its outgoing packets, and block all of its network waits."""
        self.gate.shut()

    def resume(self) -> None:
        """Resume the process: send its queued packets first, then release all of its waits."""
        while self._held:
            self._send(*self._held.popleft())
        self.gate.open()

    # -- packets ------------------------------------------------------------------------

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        """Send a packet. Queue it if the member is paused, and drop it if the member is dead."""
        if self.gate.is_dead:
            return
        if not self.gate.is_shut:
            self._send(data, address, peer_name)
        elif len(self._held) < HELD_PACKETS_MAX:
            self._held.append((data, address, peer_name))
        else:
            self._record("lose", address, "too many held")

    def _send(self, data: bytes, address: Address, peer_name: str | None) -> None:
        before = self._memory.counted(_OUTCOMES)
        self._record("send", address, data)
        self._memory.send_packet(data, address, peer_name)
        after = self._memory.counted(_OUTCOMES)
        for (kind, text), old, new in zip(_OUTCOMES.values(), before, after, strict=True):
            if new != old:
                self._record(kind, address, text)

    async def receive_packets(self) -> list[Packet]:
        """Wait for packets, and return them once the gate is open."""
        await self.gate.wait()
        try:
            packets = await self._memory.receive_packets()
        finally:
            # Wait even if a timer cancelled the receive: a paused process sees its timers late.
            await self.gate.wait()
        return self.filter_packets(packets)

    def receive_packets_nowait(self) -> list[Packet]:
        """Return the packets that have already arrived, or none while the member is paused."""
        return (
            [] if self.gate.is_shut else self.filter_packets(self._memory.receive_packets_nowait())
        )

    def filter_packets(self, packets: list[Packet]) -> list[Packet]:
        """Record the delivery of each packet."""
        for data, source in packets:
            self._record("deliver", source, data)
        return packets

    def refusals_nowait(self) -> list[Refused]:
        """Return the addresses that refused a packet, or none while the member is paused."""
        return [] if self.gate.is_shut else self._memory.refusals_nowait()

    # -- streams ------------------------------------------------------------------------

    async def dial(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> GatedStream:
        """Open a stream once the gate is open."""
        await self.gate.wait()
        self._record("dial", address, "")
        try:
            stream = await self._memory.open_stream(address, peer_name)
        except OSError as error:
            self._record("note", address, f"not dialled: {type(error).__name__}")
            raise
        finally:
            await self.gate.wait()
        gated = self._gated(stream, address, "opened")
        connected()  # only now, because a paused process learns of nothing
        return gated

    async def accept_stream(self) -> tuple[GatedStream, Address]:
        """Accept a stream once the gate is open. The peer's dial succeeds even while it is shut."""
        await self.gate.wait()
        try:
            stream, source = await self._memory.accept_stream()
        finally:
            await self.gate.wait()
        # The source port is ephemeral, so leave it out of the trace.
        return self._gated(stream, Address(source.host, PORT_DEFAULT), "accepted"), source

    def _gated(self, stream: trio.abc.HalfCloseableStream, peer: Address, how: str) -> GatedStream:
        self._record("stream", peer, how)
        return GatedStream(
            stream, self.gate, lambda data: self._record("stream", peer, f"{len(data)} bytes read")
        )

    async def resolve(self, address: Address) -> list[Address]:
        """Look up a name on the simulated name server."""
        self._memory._check_open()  # pyright: ignore[reportPrivateUsage] - private to the package
        return await self._names.resolve(self._memory.local_address.host, address)

    def _record(self, kind: str, other: Address, data: bytes | str) -> None:
        if not isinstance(data, str) and self._is_opaque():
            data = f"{len(data)} bytes"
        self._trace.add(trio.current_time(), kind, self._name, address_text(other), data)


def address_text(address: Address) -> str:
    """Format an address for the trace, omitting the port if it is the default."""
    return address.host if address.port == PORT_DEFAULT else str(address)
