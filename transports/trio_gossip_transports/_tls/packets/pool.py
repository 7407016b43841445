""":class:`PacketPool`: packets over pooled TLS connections, for networks that block UDP.

The pool keeps datagram semantics: sending never blocks, and packets that cannot be delivered soon
are dropped and counted.
"""

from __future__ import annotations

from collections import Counter, deque
from typing import TYPE_CHECKING, Final

import attrs
import trio

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure
from trio_gossip._util.exports import exported_from
from trio_gossip._util.logs import get_logger
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.transport import Refused, classify_dial_error
from trio_gossip_transports._tls.packets.inbox import PacketInbox
from trio_gossip_transports._tls.packets.link import (
    WRITE_SECONDS,
    FrameReader,
    PacketLink,
    StalledError,
    frame,
)
from trio_gossip_transports._tls.packets.table import LinkTable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from trio_gossip_transports._tls.stream import TLSStream

REFUSALS_MAX: Final = 1024
"""Maximum number of stored connection refusals. Beyond this, the oldest is dropped."""

DIAL_SECONDS: Final = 5.0
"""Timeout for connecting and the handshake together. Queued packets would be stale after that."""

HELLO_SECONDS: Final = 5.0
"""Timeout for a dialling peer to announce its listening port, after which it is disconnected."""

BACKOFF_SECONDS: Final = 0.25
"""Initial backoff after a failed dial to a peer. It doubles with each consecutive failure."""

BACKOFF_SECONDS_MAX: Final = 5.0
"""Maximum backoff between dials, so a dead peer costs at most one dial every five seconds. Packets
to the peer are dropped during the backoff.
"""

IDLE_SECONDS: Final = 60.0
"""Idle time after which the dialling side closes a connection."""

LIFE_SECONDS: Final = 3600.0
"""Maximum lifetime of a connection, which bounds how long a peer can keep using a certificate that
has expired or whose CA is no longer trusted.
"""

GRACE_SECONDS: Final = 30.0
"""Time that the accepting side adds to the idle timeout and to the lifetime, so that both sides do
not close at once.
"""

_HELLO: Final = b"\x01"
"""First byte of the dialling side's first frame. The listening port follows in two bytes."""

_log = get_logger("trio_gossip_transports.tls_packets")


@exported_from("trio_gossip_transports")
@attrs.frozen
class TLSPacketStatistics:
    """Counters for packets that travel over TLS connections.

    Attributes:
        sent: Packets queued for a connection.
        received: Packets that arrived.
        dropped: Packets that were not sent, by reason: ``queue_full`` (the oldest packet was
            dropped), ``resting`` (in backoff after a failed dial), ``unreachable`` (queued for a
            dial that failed), ``broken`` (the connection ended) or ``evicted`` (too many
            connections).
        opened: Outgoing connections established.
        accepted: Incoming connections established.
        closed: Connections that ended, by reason: ``idle`` (which includes reaching the maximum
            lifetime and reloading certificates), ``ended`` (by the peer), ``broken``, ``stalled``
            (the peer stopped reading), ``no_hello`` (the peer did not announce its port) or
            ``evicted``.
        links: Connections that are open, being dialled or in backoff.
        inbox: Packets waiting to be received.
        bytes_sent: Total size of the packets counted in ``sent``.
        bytes_received: Total size of the packets counted in ``received``.
    """

    sent: int
    received: int
    dropped: Mapping[str, int]
    opened: int
    accepted: int
    closed: Mapping[str, int]
    links: int
    inbox: int
    bytes_sent: int = 0
    bytes_received: int = 0

    @property
    def packets_sent(self) -> int:
        """Return ``sent``, under the name that other transports use."""
        return self.sent

    @property
    def packets_received(self) -> int:
        """Return ``received``, under the name that other transports use."""
        return self.received

    @property
    def packets_dropped(self) -> Mapping[str, int]:
        """Return ``dropped``, under the name that other transports use."""
        return self.dropped


class PacketPool:
    """A pool of connections by peer address, each with its own task and send queue.

    Connections are bidirectional: an incoming connection also carries our packets to the peer, if
    its certificate names the intended member. The tasks outlive individual calls, so they run under
    a trio system task, which ends with :meth:`aclose`.

    Args:
        dial: Opens a TLS packet connection, given an address and the peer's name if it is known.
        port: This transport's listening port, which is announced to peers.

    Raises:
        RuntimeError: trio is not running.
    """

    def __init__(
        self, dial: Callable[[Address, str | None], Awaitable[TLSStream]], port: int
    ) -> None:
        self.inbox = PacketInbox()
        self._dial = dial
        self._hello = frame(_HELLO + port.to_bytes(2, "big"))
        self._links = LinkTable(self._evicted)
        self._refusals: deque[Refused] = deque(maxlen=REFUSALS_MAX)
        self._sent = 0
        self._bytes_sent = 0
        self._opened = 0
        self._accepted = 0
        self._dropped: Counter[str] = Counter()
        self._closed: Counter[str] = Counter()
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        self._nursery: ProtectedNursery | None = None
        self._early: list[PacketLink] = []
        trio.lowlevel.spawn_system_task(self._run, name="trio_gossip_transports TLS packets")

    # -- called by the transport --------------------------------------------------------

    def send(self, data: bytes, address: Address, name: str | None) -> None:
        """Queue a packet for a peer, dialling if necessary. During backoff, drop and count it."""
        now = trio.current_time()
        link = self._links.find(address, name)
        if link is None:
            link = PacketLink(address, name, is_accepted=False, used=now)
            self._links.add_dialled(link)
            self._start(link)
        elif link.backoff_until is not None:
            if now < link.backoff_until:
                self._dropped["resting"] += 1
                return
            self._start(link)
        link.used = now
        self._sent += 1
        self._bytes_sent += len(data)
        self._drop("queue_full", link.put(data))

    def adopt(self, stream: TLSStream, source: Address) -> None:
        """Take ownership of an incoming packet connection."""
        assert self._nursery is not None, "a handshake finished before the pool started"
        self._nursery.start_soon(self._guarded, self._accept, stream, source)

    def refusals_nowait(self) -> list[Refused]:
        """Return and clear the addresses that refused a connection."""
        refused = list(dict.fromkeys(self._refusals))
        self._refusals.clear()
        return refused

    def renew(self) -> None:
        """Retire all connections after a certificate reload, so that they are re-established."""
        for link in self._links.all:
            if link.opened is not None:
                link.retire()
            elif link.is_accepted:  # authenticated with the old context; no hello frame yet
                link.scope.cancel()

    def statistics(self) -> TLSPacketStatistics:
        """Return a snapshot of the counters."""
        return TLSPacketStatistics(
            sent=self._sent,
            received=self.inbox.received,
            dropped=dict(self._dropped),
            opened=self._opened,
            accepted=self._accepted,
            closed=dict(self._closed),
            links=len(self._links),
            inbox=len(self.inbox),
            bytes_sent=self._bytes_sent,
            bytes_received=self.inbox.bytes_received,
        )

    async def aclose(self) -> None:
        """Close all connections, and wake any task that is waiting for packets."""
        self.inbox.close()
        self._scope.cancel()
        with trio.CancelScope(shield=True):  # quick: everything is cancelled or force-closed
            await self._ended.wait()
        self._links.clear()

    # -- links --------------------------------------------------------------------------

    def _evicted(self, link: PacketLink) -> None:
        if link.backoff_until is None:
            self._closed["evicted"] += 1
            self._drop("evicted", link.clear())
            link.scope.cancel()

    def _back_off(self, link: PacketLink) -> None:
        seconds = min(BACKOFF_SECONDS * 2.0 ** min(link.failures, 16), BACKOFF_SECONDS_MAX)
        link.failures += 1
        link.back_off(trio.current_time() + seconds)

    def _drop(self, reason: str, number: int) -> None:
        if number:
            self._dropped[reason] += number

    # -- background tasks ---------------------------------------------------------------

    async def _run(self) -> None:
        try:
            with self._scope:
                async with ProtectedNursery() as self._nursery:
                    for link in self._early:
                        self._start(link)
                    self._early.clear()
                    await trio.sleep_forever()
        finally:
            self._ended.set()

    def _start(self, link: PacketLink) -> None:
        link.start()
        if self._nursery is None:
            self._early.append(link)  # the system task has not started yet
            return
        self._nursery.start_soon(self._guarded, self._open, link)

    async def _guarded(self, task: Callable[..., Awaitable[None]], *arguments: object) -> None:
        try:
            await task(*arguments)
        except Exception:  # an exception in a system task would crash the program
            _log.exception("unexpected error on a TLS packet connection")

    async def _open(self, link: PacketLink) -> None:
        try:
            with link.scope:
                stream = await self._dialled_stream(link)
                if stream is None:
                    return
                self._opened += 1
                link.failures = 0
                began = trio.current_time()
                link.opened = began
                link.names = stream.peer_names
                link.put_first(self._hello)
                end = await self._transfer(link, stream, FrameReader(), [], 0.0)
                # Back off from a peer that accepts and then closes right away, or each packet would
                # cost a handshake.
                is_short = trio.current_time() < began + BACKOFF_SECONDS_MAX
                if end in ("broken", "stalled") or (end == "ended" and is_short):
                    self._back_off(link)
        finally:
            if link.backoff_until is None:
                self._links.forget(link)

    async def _dialled_stream(self, link: PacketLink) -> TLSStream | None:
        """Dial a link. On failure, drop its queue, start its backoff and return None."""
        failure = DialFailure.TIMED_OUT
        try:
            with trio.move_on_after(DIAL_SECONDS):
                return await self._dial(link.address, link.wanted)
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            failure = classify_dial_error(error)
            _log.debug("cannot open a packet connection to %s: %s", link.address, error)
        except Exception:
            failure = DialFailure.OTHER
            _log.exception("unexpected error opening a packet connection to %s", link.address)
        self._drop("unreachable", link.clear())
        if failure is DialFailure.REFUSED:
            self._refusals.append(Refused(link.address))
            self.inbox.wake()
        self._back_off(link)
        return None

    async def _accept(self, stream: TLSStream, source: Address) -> None:
        now = trio.current_time()
        link = PacketLink(source, None, is_accepted=True, used=now, names=stream.peer_names)
        self._links.add_accepted(link)
        self._accepted += 1
        try:
            with link.scope:
                frames = FrameReader()
                first: list[bytes] = []
                with trio.move_on_after(HELLO_SECONDS):
                    first = await link.read_first(stream, frames)
                if not first or len(first[0]) != 3 or first[0][:1] != _HELLO:
                    self._closed["no_hello"] += 1
                    return
                link.opened = trio.current_time()
                port = int.from_bytes(first[0][1:], "big")
                self._links.set_address(link, Address(source.host, port))
                await self._transfer(link, stream, frames, first[1:], GRACE_SECONDS)
        finally:
            self._links.forget(link)
            await trio.aclose_forcefully(stream)

    async def _transfer(
        self,
        link: PacketLink,
        stream: TLSStream,
        frames: FrameReader,
        early: list[bytes],
        grace: float,
    ) -> str:
        """Transfer packets in both directions, then close the connection and return the reason."""
        end = "ended"
        # A successful write does not mean delivery: the kernel can buffer minutes of packets.
        stream.limit_silence(WRITE_SECONDS)

        async def read() -> None:
            nonlocal end
            try:
                await link.read(stream, frames, early, self.inbox)
            except trio.BrokenResourceError:
                end = "broken"
            nursery.cancel_scope.cancel()

        try:
            async with ProtectedNursery() as nursery:
                nursery.start_soon(read)
                try:
                    await link.write(
                        stream, idle=IDLE_SECONDS + grace, lifetime=LIFE_SECONDS + grace
                    )
                    end = "idle"
                except StalledError:
                    end = "stalled"
                except trio.BrokenResourceError:
                    end = "broken"
                nursery.cancel_scope.cancel()
            link.opened = None
            self._closed[end] += 1
            self._drop("broken", link.clear())
            if end == "idle":
                await stream.aclose()
        finally:
            await trio.aclose_forcefully(stream)
        return end
