""":class:`TLSTransport`: mutual TLS 1.3 over the streams of any other transport."""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Literal

import attrs
import trio

from trio_gossip._model.booleans import as_boolean
from trio_gossip._util.exports import exported_from
from trio_gossip._util.logs import get_logger
from trio_gossip._util.throttle import LogThrottle
from trio_gossip.transport import DialError, Packet, Refused, Transport, TransportWrapper, nothing
from trio_gossip_transports._tls.accept import TLSAccepter
from trio_gossip_transports._tls.contexts import check_contexts, ends_of
from trio_gossip_transports._tls.errors import HandshakeError, TLSFault
from trio_gossip_transports._tls.expiry import Expiry
from trio_gossip_transports._tls.handshake import ALPN_PACKETS, ALPN_STREAMS, perform_handshake
from trio_gossip_transports._tls.packets.link import FRAME_BYTES_MAX
from trio_gossip_transports._tls.packets.pool import PacketPool, TLSPacketStatistics

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Generator, Mapping

    from trio_gossip._model.addresses import Address
    from trio_gossip_transports._tls.stream import TLSStream

PACKET_LIMIT: Final = 1400
"""Maximum packet size if the inner transport has no datagrams and reports a limit of 0."""

LOG_INTERVAL_SECONDS: Final = 60.0
"""Minimum interval between log lines for the same handshake fault. The rest are only counted."""

_log = get_logger("trio_gossip_transports.tls")


@exported_from("trio_gossip_transports")
@attrs.frozen
class TLSStatistics:
    """Counters of a :class:`TLSTransport`.

    Attributes:
        streams_opened: Dials that completed their handshake.
        streams_accepted: Streams returned by ``accept_stream``.
        dial_faults: Failed outgoing handshakes, by :class:`TLSFault`.
        accept_faults: Failed incoming handshakes, by :class:`TLSFault`.
        handshakes: Incoming handshakes currently in progress.
        ready: Established streams waiting to be accepted.
        reloads: Number of times that the certificates were replaced.
        packets: Counters for packets sent over streams, or None if packets are datagrams.
        inner: The statistics of the inner transport.
        certificate_ends: Expiry times in Unix seconds: ``member`` for this member's certificate,
            and ``authority`` for the issuer in its chain that expires first. Empty unless the
            contexts come from :func:`.tls_contexts`.
    """

    streams_opened: int
    streams_accepted: int
    dial_faults: Mapping[str, int]
    accept_faults: Mapping[str, int]
    handshakes: int
    ready: int
    reloads: int
    packets: TLSPacketStatistics | None
    inner: object
    certificate_ends: Mapping[str, float] = attrs.field(factory=dict[str, float])


@exported_from("trio_gossip_transports")
class TLSTransport(TransportWrapper[TLSStatistics]):
    """A wrapper that protects streams with mutual TLS 1.3. By default, datagrams stay unencrypted.

    To protect packets too, set ``packets="streams"``, or combine this wrapper with an
    :class:`~trio_gossip_transports.EncryptedTransport`, in either order. The wrapper owns the inner
    transport, and closes it when it is closed itself. An incoming handshake times out after 5
    seconds; a dial has no built-in timeout.

    If you create the contexts yourself, clear ``ssl.OP_IGNORE_UNEXPECTED_EOF`` in the ``options``
    of both. Some Pythons set it by default, and a cut stream then reads as a clean end. A context
    of ``truststore``, which ``pip-system-certs`` injects too, is refused, because it also trusts
    every CA of the host.

    Args:
        inner: The transport to wrap.
        server_context: The context for accepting streams; see :func:`.tls_contexts`.
        client_context: The context for dialling.
        require_name: Require every certificate to contain a member name, and fail a dial to a known
            member unless its certificate contains that member's name.
        packets: With ``"datagrams"``, packets pass through the inner transport unchanged. With
            ``"streams"``, packets travel over one TLS connection per peer, no datagrams are sent or
            received, and the transport sets the contexts' ALPN protocols. All members must use the
            same value.

    Raises:
        ValueError: A context has an unsafe or unsupported setting, or ``packets`` has an unknown
            value. The message gives the details.
        RuntimeError: The call is outside ``trio.run``, which the background accept task needs.
    """

    def __init__(
        self,
        inner: Transport,
        server_context: ssl.SSLContext,
        client_context: ssl.SSLContext,
        *,
        require_name: bool = True,
        packets: Literal["datagrams", "streams"] = "datagrams",
    ) -> None:
        if packets not in ("datagrams", "streams"):
            raise ValueError(f"packets must be 'datagrams' or 'streams', not {packets!r}")
        check_contexts(server_context, client_context)
        super().__init__(inner)
        self._pool: PacketPool | None = None
        self._alpn_protocols: tuple[str, ...] = ()
        if packets == "streams":
            self._alpn_protocols = (ALPN_PACKETS, ALPN_STREAMS)
            self._pool = PacketPool(self._dial_for_packets, inner.local_address.port)
            if inner.locator is not None:
                inner.locator.is_read = False
            server_context.set_alpn_protocols(self._alpn_protocols)
        self._server_context = server_context
        self._client_context = client_context
        self._require_name = as_boolean("require_name", require_name)
        self._opened = 0
        self._reloads = 0
        self._running_handshakes = 0
        self._dial_faults: Counter[str] = Counter()
        self._accept_faults: Counter[str] = Counter()
        self._throttle = LogThrottle(LOG_INTERVAL_SECONDS)
        self._expiry = Expiry(ends_of(server_context))
        self._accepter = TLSAccepter(
            inner, self._secure_accepted, self._accept_failed, self._divert_packet_stream
        )

    def reload(self, server_context: ssl.SSLContext, client_context: ssl.SSLContext) -> None:
        """Replace the certificates for all subsequent handshakes.

        Open streams are not affected. Connections that carry packets are re-established.

        Raises:
            ValueError: A context has an unsafe or unsupported setting. The old contexts stay in
                use.
        """
        check_contexts(server_context, client_context)
        self._server_context = server_context
        self._client_context = client_context
        self._expiry.replace(ends_of(server_context))
        self._reloads += 1
        if self._pool is not None:
            server_context.set_alpn_protocols(self._alpn_protocols)
            self._pool.renew()

    @property
    def _is_in_handshake(self) -> bool:
        """Return whether a handshake is running in either direction, which a reload would fail."""
        return self._running_handshakes > 0

    @contextmanager
    def _counting_handshake(self) -> Generator[None]:
        self._running_handshakes += 1
        try:
            yield
        finally:
            self._running_handshakes -= 1

    def certificate_warnings(self) -> list[str]:
        """Return a warning for each of our certificates that is expired or has under 14 days left.

        The same warnings are written to the log.
        """
        return self._expiry.warnings()

    # -- packets ------------------------------------------------------------------------

    @property
    def packet_limit(self) -> int:
        """Return the packet limit of the inner transport.

        With ``packets="streams"``, the limit is capped at 65,535, and is 1,400 if the inner
        transport has no datagrams.
        """
        limit = self.inner.packet_limit
        return limit if self._pool is None else min(limit or PACKET_LIMIT, FRAME_BYTES_MAX)

    @property
    def is_protected(self) -> bool:
        """Return whether packets travel over TLS, or the inner transport protects them."""
        return self._pool is not None or self.inner.is_protected

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        """Send a datagram unchanged or, with ``packets="streams"``, queue it for the peer."""
        if self._pool is None:
            self.inner.send_packet(data, address, peer_name)
            return
        if len(data) > self.packet_limit:
            raise ValueError(f"packet has {len(data)} bytes; the limit is {self.packet_limit}")
        if self._is_closed:
            raise trio.ClosedResourceError("the transport is closed")
        self._pool.send(bytes(data), address, peer_name)

    async def receive_packets(self) -> list[Packet]:
        """Wait for packets from the inner transport, or from the TLS packet connections."""
        if self._pool is None:
            received = await self.inner.receive_packets()
        else:
            received = await self._pool.inbox.receive()
        return self.filter_packets(received) if received else received

    def receive_packets_nowait(self) -> list[Packet]:
        """Return received packets without waiting. See :meth:`Transport.receive_packets_nowait`."""
        if self._pool is None:
            received = self.inner.receive_packets_nowait()
        else:
            received = self._pool.inbox.receive_nowait()
        return self.filter_packets(received) if received else received

    def refusals_nowait(self) -> list[Refused]:
        """Return the refusals of the inner transport, or of the TLS packet connections."""
        return (self.inner if self._pool is None else self._pool).refusals_nowait()

    # -- streams ------------------------------------------------------------------------

    async def open_stream(self, address: Address, peer_name: str | None = None) -> TLSStream:
        """Open a stream and complete the TLS handshake. See :meth:`Transport.open_stream`.

        Args:
            address: The address on which the peer listens.
            peer_name: The name that the peer's certificate must contain, or None if it is unknown.

        Raises:
            DialError: The TLS handshake failed. The message names the peer and the reason.
            OSError: The inner transport could not open the stream.
        """
        return await self.dial(address, peer_name, nothing)

    async def dial(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> TLSStream:
        """Open a stream like :meth:`open_stream`, calling ``connected`` before the handshake."""
        stream = await self._dial(address, peer_name, self._alpn_protocols[1:], connected)
        self._opened += 1
        return stream

    async def _dial(
        self,
        address: Address,
        peer_name: str | None,
        protocols: tuple[str, ...],
        connected: Callable[[], None] = nothing,
    ) -> TLSStream:
        inner = await self.inner.dial(address, peer_name, connected)
        self._expiry.log_due_warnings()
        context = self._client_context
        try:
            with self._counting_handshake():
                stream = await perform_handshake(
                    inner,
                    context,
                    accepted=False,
                    wanted=peer_name,
                    require_name=self._require_name,
                    protocols=protocols,
                )
            await _end_if(stream, replaced=context is not self._client_context)
        except HandshakeError as error:
            self._dial_faults[error.fault.value] += 1
            peer = str(address) if peer_name is None else f"{address} ({peer_name})"
            self._log_throttled(peer, error)
            raise DialError(error.failure, f"{peer} {error}") from error
        return stream

    async def _dial_for_packets(self, address: Address, peer_name: str | None) -> TLSStream:
        return await self._dial(address, peer_name, self._alpn_protocols[:1])

    async def accept_stream(self) -> tuple[TLSStream, Address]:
        """Accept a stream that has completed its handshake. ``peer_names`` identifies the peer."""
        return await self._accepter.accept()

    async def _secure_accepted(self, inner: trio.abc.Stream) -> TLSStream:
        self._expiry.log_due_warnings()
        context = self._server_context
        with self._counting_handshake():
            stream = await perform_handshake(
                inner,
                context,
                accepted=True,
                require_name=self._require_name,
                protocols=self._alpn_protocols,
            )
        await _end_if(stream, replaced=context is not self._server_context)
        return stream

    def _divert_packet_stream(self, stream: TLSStream, source: Address) -> bool:
        """Pass an accepted stream to the pool if it carries packets, and return whether it does."""
        if self._pool is None or not stream.carries_packets:
            return False
        self._pool.adopt(stream, source)
        return True

    def _accept_failed(self, source: Address, error: HandshakeError) -> None:
        self._accept_faults[error.fault.value] += 1
        # Probes and searches only test whether the port is open, and then reset or close.
        if error.fault not in (TLSFault.BROKEN, TLSFault.CLOSED):
            self._log_throttled(str(source), error)

    def _log_throttled(self, peer: str, error: HandshakeError) -> None:
        if self._throttle.admits(error.fault, trio.current_time()):
            _log.warning("%s %s", peer, error)

    # -- statistics and closing ---------------------------------------------------------

    def statistics(self) -> TLSStatistics:
        """Return a snapshot of the stream, handshake and packet counters."""
        return TLSStatistics(
            streams_opened=self._opened,
            streams_accepted=self._accepter.accepted,
            dial_faults=dict(self._dial_faults),
            accept_faults=dict(self._accept_faults),
            handshakes=self._accepter.handshakes,
            ready=self._accepter.ready,
            reloads=self._reloads,
            packets=None if self._pool is None else self._pool.statistics(),
            inner=self.inner.statistics(),
            certificate_ends=self._expiry.ends,
        )

    async def aclose(self) -> None:
        """Close the inner transport, the packet connections and any unaccepted streams."""
        self._is_closed = True
        try:
            await self._accepter.aclose()
            if self._pool is not None:
                await self._pool.aclose()
        finally:
            await self.inner.aclose()


async def _end_if(stream: TLSStream, *, replaced: bool) -> None:
    """Fail a handshake during which the certificates were replaced: it trusted the old CA."""
    if replaced:
        await trio.aclose_forcefully(stream)
        raise HandshakeError(TLSFault.CLOSED)
