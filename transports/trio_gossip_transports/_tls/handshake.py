"""The stream handshake: mutual TLS, followed by one status byte from the acceptor."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

import trio

from trio_gossip.transport import abort_stream
from trio_gossip_transports._tls.errors import HandshakeError, TLSFault, handshake_error
from trio_gossip_transports._tls.stream import CLOSE_SECONDS, TLSStream, names_shown

if TYPE_CHECKING:
    import ssl

WELCOME: Final = b"\x01"
"""Status byte: the acceptor has accepted the opener's certificate and will read what follows.

In TLS 1.3 the client finishes its handshake before the server has verified the client's
certificate. Without this byte, a rejected dial would appear to succeed, and the stream would break
later with no explanation.
"""

NO_NAME: Final = b"\x02"
"""Status byte, sent before closing: the opener's certificate contains no name."""


PACKETS_DIFFER: Final = b"\x03"
"""Status byte, sent before closing: only one of the two ends carries packets over streams."""

ALPN_PACKETS: Final = "trio-gossip/packets"
"""ALPN protocol (RFC 7301) requested for a connection that carries packets."""

ALPN_STREAMS: Final = "trio-gossip/streams"
"""ALPN protocol requested for all other streams when packets travel over streams. When packets are
datagrams, ALPN is not used.
"""


class _ContextProxy:
    """A proxy for an SSL context that keeps a reference to the connection's outgoing BIO.

    trio discards the alert that OpenSSL writes when a handshake fails. The alert tells the peer why
    it was rejected, so we read it from the BIO and send it ourselves.
    """

    def __init__(self, context: ssl.SSLContext, alpn_protocol: str | None) -> None:
        self.outgoing: ssl.MemoryBIO | None = None
        self._context = context
        self._alpn_protocol = alpn_protocol

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
    ) -> ssl.SSLObject:
        """Call :meth:`ssl.SSLContext.wrap_bio`, after recording ``outgoing`` and setting ALPN."""
        self.outgoing = outgoing
        if self._alpn_protocol is not None:
            # The context is shared, but wrap_bio() copies this setting into the connection right
            # away.
            self._context.set_alpn_protocols([self._alpn_protocol])
        return self._context.wrap_bio(
            incoming, outgoing, server_side=server_side, server_hostname=server_hostname
        )


async def perform_handshake(
    inner: trio.abc.Stream,
    context: ssl.SSLContext,
    *,
    accepted: bool,
    wanted: str | None = None,
    require_name: bool = True,
    protocols: tuple[str, ...] = (),
) -> TLSStream:
    """Perform the handshake on ``inner``, and close ``inner`` if anything fails.

    Args:
        inner: A newly opened stream.
        context: The TLS context for this end.
        accepted: Whether the peer opened the stream.
        wanted: A name that the peer's certificate must contain, or None to allow any name.
        require_name: Whether to enforce ``wanted``, and to require at least one name.
        protocols: When dialling, the ALPN protocol to request. When accepting, the supported
            protocols, which must already be set on the context. Unless this is empty, one of them
            must be negotiated.

    Raises:
        HandshakeError: The handshake failed, or one end rejected the other.
    """
    proxy = _ContextProxy(context, None if accepted or not protocols else protocols[0])
    try:
        try:
            secured = trio.SSLStream(inner, cast("ssl.SSLContext", proxy), server_side=accepted)
            await secured.do_handshake()
            names = names_shown(secured)
            agreed = secured.selected_alpn_protocol()
            differs = bool(protocols) and agreed not in protocols
            if accepted:
                verdict = WELCOME if names or not require_name else NO_NAME
                await secured.send_all(PACKETS_DIFFER if differs else verdict)
            else:
                _check_answer(bytes(await secured.receive_some(1)))
        except trio.BrokenResourceError as error:
            await _send_alert(inner, proxy)
            raise handshake_error(error) from error
        _check_peer(names, wanted, require_name=require_name, differs=differs)
    except BaseException as error:
        # A cancelled dial is usually a probe that timed out. Reset it, to avoid TIME_WAIT.
        # That state ties up a local port for each dial. An accepted stream shares the listener's
        # port, so it can close normally.
        if isinstance(error, trio.Cancelled) and not accepted:
            await abort_stream(inner)
        else:
            await trio.aclose_forcefully(inner)
        raise
    return TLSStream(secured, names if require_name else (), carries_packets=agreed == ALPN_PACKETS)


def _check_peer(
    names: tuple[str, ...], wanted: str | None, *, require_name: bool, differs: bool
) -> None:
    if differs:
        raise HandshakeError(TLSFault.PACKETS_DIFFER)
    if not require_name:
        return
    if not names:
        raise HandshakeError(TLSFault.NO_NAME)
    if wanted is not None and wanted not in names:
        raise HandshakeError(TLSFault.WRONG_NAME, " and ".join(map(repr, names[:3])))


def _check_answer(answer: bytes) -> None:
    if answer == PACKETS_DIFFER:
        raise HandshakeError(TLSFault.PACKETS_DIFFER)
    if answer == NO_NAME:
        raise HandshakeError(TLSFault.REFUSED_NO_NAME)
    if answer != WELCOME:
        raise HandshakeError(TLSFault.OTHER if answer else TLSFault.CLOSED)


async def _send_alert(inner: trio.abc.Stream, proxy: _ContextProxy) -> None:
    alert = proxy.outgoing.read() if proxy.outgoing is not None else b""
    if alert:
        try:
            with trio.move_on_after(CLOSE_SECONDS):
                await inner.send_all(alert)
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            pass  # the peer is already gone
