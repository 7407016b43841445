"""Reading Linux's ``struct tcp_info`` for the connection beneath a stream."""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from struct import Struct
from typing import Final

import trio

_BYTES_RECEIVED: Final = Struct("=128x Q")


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


def count_received_bytes(stream: trio.abc.Stream) -> int:
    """Return the number of bytes that TCP has received in order, or 0 if it is unknown."""
    fields = read_tcp_info(stream, _BYTES_RECEIVED)
    return 0 if fields is None else fields[0]
