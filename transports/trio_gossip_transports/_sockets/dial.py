"""Opens a TCP connection to a peer: one attempt for each address that its host has."""

from __future__ import annotations

import errno
import socket
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.addresses import canonical_host
from trio_gossip._util.fork import close_in_children
from trio_gossip_transports._sockets.addresses import look_up, parse_literal

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip_transports._sockets.addresses import SocketAddress

_IP_BIND_ADDRESS_NO_PORT: Final = 24
"""Of Linux, which chooses the port with the connection then, so that connections to different peers
may share one. Python knows the name since 3.12."""


async def dial(address: Address, source: SocketAddress | None = None) -> trio.SocketStream:
    """Connect to the first address of a host that answers. No timeout of its own.

    Args:
        address: of the peer.
        source: from where, as the system spells it; the port does not count. None leaves it to the
            system, which takes the first address of an interface.

    Raises:
        OSError: no connection; of several attempts the last one's error. Nothing is left open.
    """
    if not 0 < address.port < 65536:
        raise OSError(errno.EADDRNOTAVAIL, f"cannot connect to {address}: no such port")
    try:
        found = await look_up(canonical_host(address.host), address.port)
    except ValueError as error:  # from the codec of host names: a NUL, a label that is too long
        text = f"cannot connect to {address}: not a host name"
        raise OSError(errno.EADDRNOTAVAIL, text) from error
    failure: OSError | None = None
    for family, raw in found:
        try:
            return await _connect(family, raw, address, source)
        except OSError as error:
            failure = error
    raise failure or OSError(errno.EADDRNOTAVAIL, f"{address} has no address")


async def _connect(
    family: int, raw: SocketAddress, address: Address, source: SocketAddress | None
) -> trio.SocketStream:
    # Making the socket can fail as well: a host without IPv6 has no sockets for it.
    sock = trio.socket.socket(family, socket.SOCK_STREAM)
    close_in_children(sock)
    try:
        if source is not None:
            await _leave_from(sock, source, raw)
        await sock.connect(raw)
        is_itself = sock.getsockname() == sock.getpeername()
    except BaseException:
        sock.close()
        raise
    if is_itself:
        # TCP connects a socket to itself if the kernel picks the dialled port for it.
        sock.close()
        raise ConnectionRefusedError(errno.ECONNREFUSED, f"nobody listens at {address}")
    return trio.SocketStream(sock)


async def _leave_from(
    sock: trio.socket.SocketType, source: SocketAddress, target: SocketAddress
) -> None:
    """Bind a socket that is going to connect, where the target can answer that address."""
    if len(source) != len(target) or _is_loopback(source) != _is_loopback(target):
        return
    if sys.platform == "linux":
        with suppress(OSError):
            sock.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
    with suppress(
        OSError
    ):  # the address is gone: then the system finds another one, or says why not
        await sock.bind((source[0], 0, *source[2:]))


def _is_loopback(raw: SocketAddress) -> bool:
    parsed = parse_literal(raw[0])
    return parsed is not None and parsed.is_loopback
