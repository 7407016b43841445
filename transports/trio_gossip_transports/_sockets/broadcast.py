"""The UDP sockets of the seed ``lan+broadcast``.

A query goes to 255.255.255.255 from each address of this host. The source address selects the
interface, so that neither a netmask nor a default route is needed.
"""

from __future__ import annotations

import errno
import socket
import sys
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.addresses import Address
from trio_gossip._model.locator import NoNetworkError
from trio_gossip._model.seeds import ASKING_PORTS, LAN_PORT
from trio_gossip._process.fork import close_in_children
from trio_gossip._util.binding import is_in_use
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip_transports._sockets.advertise import linked_ipv4_hosts

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.transport import Transport

_EVERYBODY: Final = ("255.255.255.255", LAN_PORT)
_DATAGRAM_BYTES: Final = 256


def _open_udp(closing: ExitStack) -> socket.socket:
    udp = closing.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    close_in_children(udp)
    udp.setblocking(False)
    return udp


def _bind_asking_port(udp: socket.socket, host: str) -> None:
    for port in ASKING_PORTS:
        try:
            udp.bind((host, port))
        except OSError as error:
            if not is_in_use(error):
                raise
        else:
            return
    udp.bind((host, 0))  # as where Windows has reserved the whole range


class UdpBroadcasts:
    """One socket on each IPv4 network of a member that is bound to ``bound``, until ``closing``."""

    def __init__(self, bound: Address, closing: ExitStack) -> None:
        self._bound = bound
        self._closing = closing
        self._sockets: dict[str, socket.socket] = {}

    def send(self, data: bytes) -> None:
        """Broadcast on the networks that this host has now, or raise NoNetworkError."""
        hosts = linked_ipv4_hosts() if self._bound.is_wildcard else [self._bound.host]
        reason = "this host is on no IPv4 network"
        is_sent = False
        for host in hosts:
            try:
                self._socket_on(host).sendto(data, _EVERYBODY)
                is_sent = True
            except OSError as error:  # a VPN may have no broadcasts
                reason = f"cannot broadcast from {host}: {error.strerror}"
        if not is_sent:
            raise NoNetworkError(errno.ENETDOWN, reason)

    def _socket_on(self, host: str) -> socket.socket:
        if host not in self._sockets:
            with ExitStack() as undo:
                udp = _open_udp(undo)
                udp.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
                _bind_asking_port(udp, host)
                self._closing.push(undo.pop_all())
            self._sockets[host] = udp
        return self._sockets[host]

    async def receive(self) -> tuple[bytes, Address]:
        """Return the next datagram from any of the networks, and its source."""

        async def wait_readable(udp: socket.socket) -> None:
            await trio.lowlevel.wait_readable(udp)
            nursery.cancel_scope.cancel()

        while True:
            await trio.lowlevel.checkpoint()
            for udp in self._sockets.values():
                with suppress(OSError):  # nothing has arrived there
                    data, source = udp.recvfrom(_DATAGRAM_BYTES)
                    return data, Address(*source)
            async with ProtectedNursery() as nursery:
                for udp in self._sockets.values():
                    nursery.start_soon(wait_readable, udp)


async def serve_broadcasts(
    transport: Transport,
    respond: Callable[[bytes, str], bytes | None],
    task_status: trio.TaskStatus[None],
) -> None:
    """Respond to broadcasts through a transport, until that is closed or this is cancelled."""
    with ExitStack() as closing, suppress(trio.ClosedResourceError):
        udp = _open_udp(closing)
        # All processes of a host share the port, and each gets each broadcast. Linux's SO_REUSEPORT
        # would admit only one user, and SO_REUSEADDR does not suffice on macOS and the BSDs.
        sharing = socket.SO_REUSEADDR
        if sys.platform != "linux" and sys.platform != "win32":
            sharing = socket.SO_REUSEPORT
        udp.setsockopt(socket.SOL_SOCKET, sharing, 1)
        udp.bind(("0.0.0.0", LAN_PORT))  # noqa: S104 - a single address would get no broadcasts
        task_status.started()
        while True:
            await trio.lowlevel.wait_readable(udp)
            with suppress(OSError):
                query, (host, port) = udp.recvfrom(_DATAGRAM_BYTES)
                if (response := respond(query, host)) is not None:
                    transport.send_packet(response, Address(host, port))
