"""One stream under mutual TLS, and whose certificate is at the other end: :class:`TLSStream`."""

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

FAREWELL_SECONDS: Final = 1.0
"""How long closing, and refusing, may take to tell the peer."""


@exported_from("trio_gossip_transports")
class TLSStream(trio.abc.Stream):
    """A stream after a successful TLS handshake, with the names of the peer.

    An end without ``close_notify`` breaks the stream, so truncation is noticed.

    Args:
        secured: after its handshake.
        peer_names: those in the certificate of the peer.
        carries_packets: whether the side that opened it means packets to travel on it.

    Attributes:
        peer_names: every name that the certificate of the peer gives it, which the CA vouches
            for. Empty without ``require_name``: then names mean nothing.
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
        """Send all of ``data``; see :class:`trio.abc.SendStream`."""
        await self._secured.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        """See :class:`trio.abc.SendStream`."""
        await self._secured.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Receive; ``b""`` when the peer said that it has ended.

        Raises:
            trio.BrokenResourceError: it was cut off, or somebody interfered.
        """
        return bytes(await self._secured.receive_some(max_bytes))

    def limit_silence(self, seconds: float) -> None:
        """Have the stream break when the host of the peer acknowledges nothing for so long
        (``TCP_USER_TIMEOUT``). Only on Linux; elsewhere TCP retransmits for a quarter of an hour.
        """
        inner = self._secured.transport_stream
        if sys.platform == "linux" and isinstance(inner, trio.SocketStream):
            with contextlib.suppress(OSError):  # gone by now, which the next call will tell
                inner.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(1000 * seconds))

    async def aclose(self) -> None:
        """Close, and send ``close_notify`` if that goes quickly."""
        with trio.move_on_after(FAREWELL_SECONDS):
            await self._secured.aclose()

    def watch(self, idle: float) -> bool:
        """See :func:`trio_gossip.transport.watch_stream`."""
        return watch_stream(self._secured.transport_stream, idle)

    async def abort(self) -> None:
        """Close at once, and tell nobody. See :func:`trio_gossip.transport.abort_stream`."""
        await abort_stream(self._secured.transport_stream)
        await trio.aclose_forcefully(self._secured)


def names_shown(peer: ssl.SSLObject | trio.SSLStream[trio.abc.Stream]) -> tuple[str, ...]:
    """The names in the certificate of a peer, after the handshake. One with a name that is no text
    names nobody: OpenSSL takes it, and Python cannot read it.
    """
    try:
        return names_of(peer.getpeercert())
    except ValueError:
        return ()


def names_of(certificate: Mapping[str, object] | None) -> tuple[str, ...]:
    """The names that a certificate gives to its holder, each once.

    They are its DNS names, as they are written; only where it has none, the common name of its
    subject (RFC 2818, 3.1): names of members are no host names, and not all of them can be DNS
    names. An asterisk stands for itself.

    Args:
        certificate: as :meth:`ssl.SSLObject.getpeercert` returns it.
    """
    fields = cast("Mapping[str, Any]", certificate or {})
    names = [value for kind, value in fields.get("subjectAltName", ()) if kind == "DNS"]
    for relative in () if names else fields.get("subject", ()):
        names += [value for kind, value in relative if kind == "commonName"]
    return tuple(dict.fromkeys(str(name) for name in names if name))
