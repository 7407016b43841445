"""Asking the kernel whether a connection is dead or only slow, which its writer cannot tell.

The subscriber cannot report its progress on the connection instead. If the publisher has ended, its
host would respond with a reset, and discard the messages that it has yet to send.
"""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from struct import Struct
from typing import Final

import trio

from trio_gossip.services._topics.patience import TcpStatus

_TCP_INFO: Final = Struct("=2x B B 20x I 28x I 8x I 72x I")
"""Linux's ``struct tcp_info``, of which ``retransmits``, ``probes``, ``unacked``,
``last_ack_recv``, ``rtt`` and ``notsent_bytes`` are read.
"""


def read_tcp_status(stream: trio.abc.Stream) -> TcpStatus | None:
    """Return the state of the TCP connection beneath a stream, or None if it is unknown."""
    info = _read_tcp_info(stream)
    if len(info) < _TCP_INFO.size:  # also before Linux 4.6
        return None
    retransmits, probes, in_flight, silent_ms, round_trip_us, unsent = _TCP_INFO.unpack(info)
    return TcpStatus(
        # If this host's own firewall drops the data, TCP sends probes and does not retransmit.
        retries=max(retransmits, probes),
        segments_in_flight=in_flight,
        unsent_bytes=unsent,
        silent_seconds=silent_ms / 1e3,
        round_trip=round_trip_us / 1e6,
    )


def _read_tcp_info(stream: trio.abc.Stream) -> bytes:
    # Encrypted streams name their inner stream as `trio.SSLStream` does.
    while (inner := getattr(stream, "transport_stream", None)) is not None:
        stream = inner
    if sys.platform == "linux" and isinstance(stream, trio.SocketStream):
        with suppress(OSError):  # closed, or not TCP
            return stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    return b""
