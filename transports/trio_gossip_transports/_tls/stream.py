""":class:`TLSStream`: a mutually authenticated TLS stream, and the names in its peer's
certificate.
"""

from __future__ import annotations

import contextlib
import socket
import sys
from typing import TYPE_CHECKING, Any, Final, cast

import trio

from trio_gossip._util.exports import exported_from
from trio_gossip.transport import abort_stream, watch_stream

if TYPE_CHECKING:
    import ssl
    from collections.abc import Mapping

CLOSE_SECONDS: Final = 1.0
"""Timeout for sending ``close_notify``, or the alert of a failed handshake."""


@exported_from("trio_gossip_transports")
class TLSStream(trio.abc.Stream):
    """A stream that has completed its TLS handshake, with the peer's authenticated names.

    Truncation is detected: an EOF without ``close_notify`` breaks the stream.

    Args:
        secured: The TLS stream, after its handshake.
        peer_names: The names in the peer's certificate.
        carries_packets: Whether the dialling side opened the stream to carry packets.

    Attributes:
        peer_names: All names in the peer's CA-signed certificate. Empty if ``require_name`` is
            false, because names are then not checked.
    """

    def __init__(
        self,
        secured: trio.SSLStream[trio.abc.Stream],
        peer_names: tuple[str, ...],
        *,
        carries_packets: bool = False,
    ) -> None:
        self.peer_names = peer_names
        self.carries_packets = carries_packets
        self._secured = secured

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send all of ``data``. See :class:`trio.abc.SendStream`."""
        await self._secured.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        """Wait until sending might not block. See :class:`trio.abc.SendStream`."""
        await self._secured.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Receive data. Return ``b""`` once the peer has closed the stream cleanly.

        Raises:
            trio.BrokenResourceError: The stream was truncated or tampered with.
        """
        return bytes(await self._secured.receive_some(max_bytes))

    def limit_silence(self, seconds: float) -> None:
        """Make the stream break when sent data stays unacknowledged for ``seconds``.

        This sets ``TCP_USER_TIMEOUT``, which only Linux has. Other systems retransmit for about 15
        minutes.
        """
        inner = self._secured.transport_stream
        if sys.platform == "linux" and isinstance(inner, trio.SocketStream):
            with contextlib.suppress(OSError):  # already broken, which the next call will report
                inner.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(1000 * seconds))

    async def aclose(self) -> None:
        """Close the stream, waiting up to a second to send ``close_notify``."""
        with trio.move_on_after(CLOSE_SECONDS):
            await self._secured.aclose()

    @property
    def transport_stream(self) -> trio.abc.Stream:
        """Return the stream that carries the encrypted bytes."""
        return self._secured.transport_stream

    def watch(self, idle: float) -> bool:
        """Enable TCP keepalive. See :func:`trio_gossip.transport.watch_stream`."""
        return watch_stream(self._secured.transport_stream, idle)

    async def abort(self) -> None:
        """Close without ``close_notify``. See :func:`trio_gossip.transport.abort_stream`."""
        await abort_stream(self._secured.transport_stream)
        await trio.aclose_forcefully(self._secured)


def names_shown(peer: ssl.SSLObject | trio.SSLStream[trio.abc.Stream]) -> tuple[str, ...]:
    """Return the names in the peer's certificate, after the handshake.

    A certificate with an undecodable name, which OpenSSL accepts but Python cannot read, is treated
    as having no names.
    """
    try:
        return names_of(peer.getpeercert())
    except ValueError:
        return ()


def names_of(certificate: Mapping[str, object] | None) -> tuple[str, ...]:
    """Return the distinct names of a certificate's holder.

    These are the DNS names, exactly as written. Only if there are none is the subject's common name
    used (RFC 2818, section 3.1); that fallback is needed because not every member name is a valid
    DNS name. An asterisk is not a wildcard.

    Args:
        certificate: A certificate as returned by :meth:`ssl.SSLObject.getpeercert`.
    """
    fields = cast("Mapping[str, Any]", certificate or {})
    names = [value for kind, value in fields.get("subjectAltName", ()) if kind == "DNS"]
    for relative in () if names else fields.get("subject", ()):
        names += [value for kind, value in relative if kind == "commonName"]
    return tuple(dict.fromkeys(str(name) for name in names if name))
