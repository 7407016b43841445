"""What one member sees of the network: a transport that writes down, and stops as by SIGSTOP."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

import trio
from trio.abc import HalfCloseableStream

from trio_gossip._model.addresses import PORT_DEFAULT, Address
from trio_gossip.transport import (
    Packet,
    Refused,
    Transport,
    abort_stream,
    send_nowait,
    watch_stream,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.testing.trace import Trace
    from trio_gossip_transports import MemoryStatistics, MemoryTransport


class Gate:
    """What every wait of a member on its network passes through.

    While it is shut, nothing that the member awaited returns to it: neither what has arrived nor
    a timer that ran out, which is a cancellation of the wait. When it opens, all goes on at once.
    """

    __slots__ = ("_opened", "is_dead", "is_shut")

    def __init__(self) -> None:
        self.is_shut = False
        self.is_dead = False
        self._opened = trio.Event()

    def shut(self) -> None:
        """Stop the process. It keeps its memory and its sockets."""
        self.is_shut = True

    def open(self) -> None:
        """Let the process go on."""
        self.is_shut = False
        self._opened.set()
        self._opened = trio.Event()

    def kill(self) -> None:
        """Let nothing out and nothing through any more. The owner cancels the tasks."""
        self.is_dead = True
        self.open()

    async def wait(self) -> None:
        """Wait while it is shut, whatever is cancelled meanwhile. No checkpoint when it is open.

        Never returns to the dead: it waits for the cancellation that comes with death.
        """
        while self.is_shut:
            # Shielded, because timers of the member are cancellations, and they are to be late.
            with trio.CancelScope(shield=True):
                await self._opened.wait()
        if self.is_dead:
            await trio.sleep_forever()


class GatedStream(HalfCloseableStream):
    """A stream of a process that may be stopped. The other end notices nothing but silence.

    Args:
        inner: the stream.
        gate: the process's gate.
        received: told of the bytes whenever some were read.
    """

    def __init__(
        self, inner: HalfCloseableStream, gate: Gate, received: Callable[[bytes], None]
    ) -> None:
        self._inner = inner
        self._gate = gate
        self._received = received

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send all of ``data``, after the gate."""
        await self._gate.wait()
        try:
            await self._inner.send_all(data)
        finally:
            await self._gate.wait()

    def send_nowait(self, data: bytes) -> bytes | None:
        """Send what needs no waiting, unless the process is paused or dead."""
        if self._gate.is_shut or self._gate.is_dead:
            return data
        return send_nowait(self._inner, data)

    async def wait_send_all_might_not_block(self) -> None:
        """Wait for room, after the gate."""
        await self._gate.wait()
        await self._inner.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        """End this direction, after the gate."""
        await self._gate.wait()
        await self._inner.send_eof()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Wait for bytes, and for the gate."""
        await self._gate.wait()
        try:
            data = bytes(await self._inner.receive_some(max_bytes))
        finally:
            await self._gate.wait()
        self._received(data)
        return data

    def watch(self, idle: float) -> bool:
        """Enable keepalive. The host answers it, so it does not notice a paused process."""
        return watch_stream(self._inner, idle)

    async def abort(self) -> None:
        """Close at once; not gated either."""
        await abort_stream(self._inner)

    async def aclose(self) -> None:
        """Close; not gated, because only the owner's end closes streams of a stopped process."""
        await self._inner.aclose()


HELD_PACKETS_MAX: Final = 4096
"""Packets that a paused member may have sent, to leave when it goes on; later ones are dropped."""

_FATES: Final = {
    "lost": ("lose", "lost"),
    "cut": ("lose", "cut"),
    "refused": ("lose", "refused"),
    "duplicated": ("note", "sent twice"),
    "reordered": ("note", "held back"),
}
"""Counters of the transport, and the record that is made when a packet raises one."""


class Wire(Transport["MemoryStatistics"]):
    """A :class:`~trio_gossip_transports.MemoryTransport` of one life of one member.

    Args:
        name: the member.
        inner: carries everything; closed with this.
        trace: told of every packet and stream.

    Attributes:
        gate: stops and kills the process, as far as the network can tell.
    """

    def __init__(self, name: str, inner: MemoryTransport, trace: Trace) -> None:
        self.gate = Gate()
        self._name = name
        self._inner = inner
        self._trace = trace
        self._held: deque[tuple[bytes, Address, str | None]] = deque()

    @property
    def local_address(self) -> Address:
        """The name of the host and the port."""
        return self._inner.local_address

    @property
    def packet_limit(self) -> int:
        """Most bytes in one packet."""
        return self._inner.packet_limit

    @property
    def is_protected(self) -> bool:
        """Nobody else is in this process."""
        return self._inner.is_protected

    def statistics(self) -> MemoryStatistics:
        """Those of the transport below."""
        return self._inner.statistics()

    # -- stopping -----------------------------------------------------------------------

    def pause(self) -> None:
        """Stop the process: what it sends waits, and nothing that it awaits returns."""
        self.gate.shut()

    def resume(self) -> None:
        """Let it go on: first leaves what it sent, then everything that waited returns at once."""
        while self._held:
            self._send(*self._held.popleft())
        self.gate.open()

    # -- packets ------------------------------------------------------------------------

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        """Send one packet, or hold it while the member is paused. The dead send nothing."""
        if self.gate.is_dead:
            return
        if not self.gate.is_shut:
            self._send(data, address, peer_name)
        elif len(self._held) < HELD_PACKETS_MAX:
            self._held.append((data, address, peer_name))
        else:
            self._note("lose", address, "too many held")

    def _send(self, data: bytes, address: Address, peer_name: str | None) -> None:
        before = self._inner.counted(_FATES)
        self._note("send", address, data)
        self._inner.send_packet(data, address, peer_name)
        after = self._inner.counted(_FATES)
        for (kind, text), old, new in zip(_FATES.values(), before, after, strict=True):
            if new != old:
                self._note(kind, address, text)

    async def receive_packets(self) -> list[Packet]:
        """Wait for packets, and for the gate."""
        await self.gate.wait()
        try:
            packets = await self._inner.receive_packets()
        finally:
            # Also when the member's timer has ended the wait: a stopped process sees it late.
            await self.gate.wait()
        return self._taken(packets)

    def receive_packets_nowait(self) -> list[Packet]:
        """Packets that are there; none while the member is paused."""
        return [] if self.gate.is_shut else self._taken(self._inner.receive_packets_nowait())

    def _taken(self, packets: list[Packet]) -> list[Packet]:
        for data, source in packets:
            self._note("deliver", source, data)
        return packets

    def refusals_nowait(self) -> list[Refused]:
        """Addresses where nobody listens; none while the member is paused."""
        return [] if self.gate.is_shut else self._inner.refusals_nowait()

    # -- streams ------------------------------------------------------------------------

    async def open_stream(self, address: Address, peer_name: str | None = None) -> GatedStream:
        """Open a stream, when the gate is open."""
        await self.gate.wait()
        self._note("dial", address, "")
        try:
            stream = await self._inner.open_stream(address, peer_name)
        except OSError as error:
            self._note("note", address, f"not dialled: {type(error).__name__}")
            raise
        finally:
            await self.gate.wait()
        return self._gated(stream, address, "opened")

    async def accept_stream(self) -> tuple[GatedStream, Address]:
        """Wait for a stream, and for the gate. The peer's dial succeeds all the same."""
        await self.gate.wait()
        try:
            stream, source = await self._inner.accept_stream()
        finally:
            await self.gate.wait()
        # Its port means nothing: it is one of many that the dialling host gives out.
        return self._gated(stream, Address(source.host, PORT_DEFAULT), "accepted"), source

    def _gated(self, stream: trio.abc.HalfCloseableStream, peer: Address, how: str) -> GatedStream:
        self._note("stream", peer, how)
        return GatedStream(
            stream, self.gate, lambda data: self._note("stream", peer, f"{len(data)} bytes read")
        )

    async def resolve(self, address: Address) -> list[Address]:
        """Every name stands for itself."""
        return await self._inner.resolve(address)

    async def aclose(self) -> None:
        """Close the transport below."""
        await self._inner.aclose()

    def _note(self, kind: str, other: Address, data: bytes | str) -> None:
        self._trace.add(trio.current_time(), kind, self._name, place_text(other), data)


def place_text(address: Address) -> str:
    """A host as a trace names it: its name alone while its port is the usual one."""
    return address.host if address.port == PORT_DEFAULT else str(address)
