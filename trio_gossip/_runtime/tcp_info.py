"""Reading Linux's ``struct tcp_info`` for the connection beneath a stream."""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from struct import Struct
from typing import Final

import trio

_BYTES_RECEIVED: Final = Struct("=128x Q")
_PACKETS_OUT_OF_ORDER: Final = Struct("=224x I")  # from Linux 5.4


def read_tcp_info(stream: trio.abc.Stream, layout: Struct) -> tuple[int, ...] | None:
    """Return the fields that ``layout`` selects, or None if they are unknown."""
    # Encrypted streams name their inner stream as `trio.SSLStream` does.
    while (inner := getattr(stream, "transport_stream", None)) is not None:
        stream = inner
    info = b""
    if sys.platform == "linux" and isinstance(stream, trio.SocketStream):
        with suppress(OSError):  # closed, or not TCP
            info = stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, layout.size)
    if len(info) < layout.size:  # an older kernel has fewer fields
        return None
    return layout.unpack(info)


def count_arrivals(stream: trio.abc.Stream) -> int:
    """Return a number that grows while TCP receives new data, or 0 if that is unknown.

    Duplicates do not count, because they keep arriving in an outage of only the other direction.
    """
    (in_order,) = read_tcp_info(stream, _BYTES_RECEIVED) or (0,)
    # The bytes stand still until a lost segment is resent, although later ones arrive.
    (out_of_order,) = read_tcp_info(stream, _PACKETS_OUT_OF_ORDER) or (0,)
    return in_order + out_of_order
