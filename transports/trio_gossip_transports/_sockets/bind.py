"""Binding of a UDP and a TCP socket to the same port, and the socket options that go with it."""

from __future__ import annotations

import errno
import socket
import sys
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Final

from trio_gossip._model.addresses import Address
from trio_gossip._util.binding import allow_rebinding, is_in_use
from trio_gossip_transports._sockets.addresses import look_up

if TYPE_CHECKING:
    from collections.abc import Generator

    from trio_gossip_transports._sockets.addresses import SocketAddress

_BACKLOG: Final = 1024
"""Length of the TCP accept queue. The kernel refuses or delays further connections."""
_PORT_ATTEMPTS_MAX: Final = 10
"""Maximum number of ports tried when port 0 is requested, before :exc:`OSError` is raised."""
_LOOPBACKS: Final = {"0.0.0.0": ("127.0.0.1",), "::": ("::1", "127.0.0.1")}  # noqa: S104 - a key, not a bind


async def bind_both(wanted: Address) -> tuple[socket.socket, socket.socket]:
    """Bind a UDP socket and a listening TCP socket to one address. Both are non-blocking.

    Args:
        wanted: An IP literal, or a name that resolves to an address of this host. With port 0, the
            kernel chooses a port that is free for both protocols.

    Raises:
        OSError: The address cannot be bound. No socket is left open.
        ValueError: The host is not a valid host name.
    """
    found = await look_up(wanted.host, wanted.port, flags=socket.AI_PASSIVE)
    for index, (family, raw) in enumerate(found):
        try:
            return _bind(family, raw)
        except OSError as error:
            # A name may resolve to an address family that this host lacks; try the next address
            # then. Any other error concerns the intended address, and binding another would be
            # surprising.
            lacking = error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
            if not lacking or index == len(found) - 1:
                raise
    raise OSError(errno.EADDRNOTAVAIL, "the host name resolves to no address")


def bind_dual_beside(udp: socket.socket, tcp: socket.socket) -> tuple[socket.socket, socket.socket]:
    """Bind dual-stack sockets to the port of two IPv4 sockets, which the caller then closes.

    The port is never free in between, so a starting neighbour cannot take it.

    Raises:
        OSError: The system has no dual-stack sockets, or the IPv6 port is in use. Nothing changed.
    """
    raw = ("::", udp.getsockname()[1], 0, 0)
    with ExitStack() as undo:
        new_udp, new_tcp = (_unbound(undo, socket.AF_INET6, sock.type, raw) for sock in (udp, tcp))
        if not is_dual(new_udp):
            raise OSError(errno.EAFNOSUPPORT, "this system has no dual-stack sockets")
        with _sharing_port(udp, tcp, new_udp, new_tcp):
            new_udp.bind(raw)
            new_tcp.bind(raw)
            new_tcp.listen(_BACKLOG)
        undo.pop_all()
        return new_udp, new_tcp


@contextmanager
def _sharing_port(*sockets: socket.socket) -> Generator[None]:
    """Let sockets bind the same port during the block."""
    option: int = getattr(socket, "SO_REUSEPORT", socket.SO_REUSEADDR)  # Windows has only one
    with ExitStack() as undo:
        for sock in sockets:
            sock.setsockopt(socket.SOL_SOCKET, option, 1)
            undo.callback(sock.setsockopt, socket.SOL_SOCKET, option, 0)
        yield


def is_taken(address: Address, kind: int = socket.SOCK_STREAM) -> bool:
    """Return whether a local process listens on an IP literal and port, by trying to bind them."""
    return any(_is_bound(candidate, kind) for candidate in (address, *_overlapping(address)))


def is_vacant(address: Address) -> bool:
    """Return whether an IP literal belongs to this host, and nothing listens on the TCP port."""
    return _bind_error(address) is None and not is_taken(address)


def _overlapping(address: Address) -> list[Address]:
    """Return the addresses that share traffic with ``address``, but can be bound beside it.

    On Windows and macOS, a wildcard and a specific address do not conflict as they do on Linux.
    """
    wildcard = "::" if ":" in address.host else "0.0.0.0"  # noqa: S104 - nothing listens there
    others = [Address(host, address.port) for host in _LOOPBACKS.get(address.host, (wildcard,))]
    return others if sys.platform in ("win32", "darwin") else []


def _is_bound(address: Address, kind: int = socket.SOCK_STREAM) -> bool:
    error = _bind_error(address, kind)
    return error is not None and error.errno == errno.EADDRINUSE


def _bind_error(address: Address, kind: int = socket.SOCK_STREAM) -> OSError | None:
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    with ExitStack() as undo:
        try:
            _unbound(undo, family, kind, address).bind(address)
        except OSError as error:
            return error
    return None


def is_dual(sock: socket.socket) -> bool:
    """Return whether a socket is dual-stack: an IPv6 socket that also accepts IPv4."""
    if sock.family != socket.AF_INET6:
        return False
    return not sock.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)


def raise_receive_buffer(sock: socket.socket, wanted: int) -> None:
    """Set ``SO_RCVBUF`` to ``wanted`` bytes, halving the size until the system accepts it."""
    while wanted > 0:
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, wanted)
        except OSError:  # BSD and macOS reject sizes over their limit; Linux caps silently
            wanted //= 2
        else:
            return


def _bind(family: int, raw: SocketAddress) -> tuple[socket.socket, socket.socket]:
    if raw[1] and any(map(_is_bound, _overlapping(Address(raw[0], raw[1])))):
        raise OSError(errno.EADDRINUSE, "Address already in use")
    is_tcp_first = True  # free TCP ports are scarcer
    for attempts_left in reversed(range(_PORT_ATTEMPTS_MAX if raw[1] == 0 else 1)):
        try:
            return _bind_once(family, raw, is_tcp_first=is_tcp_first)
        except OSError as error:
            if not is_in_use(error) or attempts_left == 0:
                raise
            # Windows reserves long ranges for one protocol, and assigns ports consecutively.
            if error.errno == errno.EACCES:
                is_tcp_first = not is_tcp_first
    raise AssertionError("the last attempt returns or raises")


def _bind_once(
    family: int, raw: SocketAddress, *, is_tcp_first: bool
) -> tuple[socket.socket, socket.socket]:
    """Bind one protocol, and then the other to the same port."""
    with ExitStack() as undo:
        udp = _unbound(undo, family, socket.SOCK_DGRAM, raw)
        tcp = _unbound(undo, family, socket.SOCK_STREAM, raw)
        first, second = (tcp, udp) if is_tcp_first else (udp, tcp)
        first.bind(raw)
        second.bind((raw[0], first.getsockname()[1], *raw[2:]))
        # UDP before listening: a neighbour that finds the TCP port taken tries the UDP port next.
        tcp.listen(_BACKLOG)
        undo.pop_all()
        return udp, tcp


def listen_beside(raw: SocketAddress, port: int) -> socket.socket:
    """Return a non-blocking TCP socket that listens on another port of a socket's address."""
    family = socket.AF_INET6 if ":" in raw[0] else socket.AF_INET
    with ExitStack() as undo:
        tcp = _unbound(undo, family, socket.SOCK_STREAM, raw)
        tcp.bind((raw[0], port, *raw[2:]))
        tcp.listen(_BACKLOG)
        undo.pop_all()
        return tcp


def _unbound(undo: ExitStack, family: int, kind: int, raw: SocketAddress) -> socket.socket:
    unbound = undo.enter_context(socket.socket(family, kind))
    unbound.setblocking(False)
    if kind == socket.SOCK_STREAM:  # with UDP, a second process could steal traffic
        allow_rebinding(unbound)  # until it listens, another process can bind the same address
    if family == socket.AF_INET6:
        _set_dual(unbound, wanted=raw[0] == "::")
    return unbound


def _set_dual(sock: socket.socket, *, wanted: bool) -> None:
    """Enable dual-stack mode on an IPv6 socket if wanted and possible; otherwise disable it."""
    try:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0 if wanted else 1)
    except OSError:
        if not wanted:
            raise
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
