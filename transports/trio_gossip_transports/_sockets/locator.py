"""The sockets with which a member searches hosts for its cluster; see ``_model/locator.py``."""

from __future__ import annotations

import os
import socket
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

import trio

from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.fork import close_in_children, loading
from trio_gossip_transports._sockets.advertise import is_local
from trio_gossip_transports._sockets.bind import is_taken
from trio_gossip_transports._sockets.dial import dial

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Generator

    from trio_gossip._model.locator import Labels
    from trio_gossip.transport import Transport
    from trio_gossip_transports._sockets.addresses import SocketAddress

SRV_SECONDS: Final = 3.0
"""Seconds after which a lookup of SRV records counts as failed. It is repeated later."""


class _Queries:
    def __init__(self, udp: socket.socket, target: SocketAddress) -> None:
        self._udp = udp
        self._target = target

    def send(self, data: bytes, port: int) -> None:
        with suppress(OSError):
            self._udp.sendto(data, (self._target[0], port, *self._target[2:]))

    async def receive(self) -> tuple[bytes, int]:
        while True:
            await trio.lowlevel.wait_readable(self._udp)
            with suppress(OSError):  # Windows reports each closed port here
                data, source = self._udp.recvfrom(256)
                return data, source[1]


class SocketLocator:
    """The locator of a socket transport."""

    def __init__(self, transport: Transport[Any], source: SocketAddress | None) -> None:
        self.respond: Callable[[bytes, str], bytes | None] | None = None
        self.get_labels: Callable[[], Labels] = lambda: (b"", b"")
        self.is_read = True
        # Our pytest plugin sets the first variable. Without the plugin, all runs count as one.
        run = os.environ.get("PYTEST_GOSSIP_RUN", os.environ.get("PYTEST_VERSION", ""))
        self.test_run = os.fsencode(run)
        self._transport = transport
        self._source = source

    @property
    def own_host(self) -> str:
        """Return the bound address, or loopback, which outlasts a change of the host's address."""
        here = self._transport.local_address
        if not here.is_wildcard:
            return here.host
        return "::1" if ":" in self._transport.advertise_address.host else "127.0.0.1"

    def is_own(self, host: str) -> bool:
        """Return whether the transport listens on an IP address."""
        here = self._transport.local_address
        return is_local(host) if here.is_wildcard else host == here.host

    def find_other_users(self, ports: Collection[int]) -> dict[int, str]:
        """Return the ids of the other users whose processes have these UDP ports, on Linux."""
        found: dict[int, str] = {}
        for table in ("udp", "udp6"):  # see proc_net(5)
            with suppress(OSError, ValueError, IndexError):
                for line in Path("/proc/net", table).read_bytes().splitlines()[1:]:
                    port, user = int(line.split()[1][-4:], 16), int(line.split()[7])
                    if port in ports and user != os.geteuid():
                        found[port] = str(user)
        return found

    async def serve(self) -> None:
        """Respond to queries and discard all other datagrams, until cancelled."""
        with suppress(OSError, trio.ClosedResourceError):  # the driver reports a broken transport
            while True:
                await self._transport.receive_packets()
                self._transport.refusals_nowait()

    @contextmanager
    def open_queries(self, host: str) -> Generator[_Queries]:
        """Open a socket for queries to an IP address."""
        found = socket.getaddrinfo(host.encode(), 0, 0, socket.SOCK_DGRAM, 0, socket.AI_NUMERICHOST)
        family, *_, target = found[0]
        with socket.socket(family, socket.SOCK_DGRAM) as udp:
            close_in_children(udp)
            udp.setblocking(False)
            if self._source is not None and len(self._source) == len(target):
                with suppress(OSError):  # a firewall may admit only the members' own addresses
                    udp.bind((self._source[0], 0, *self._source[2:]))
            yield _Queries(udp, cast("SocketAddress", target))

    def is_taken(self, port: int) -> bool:
        """Return whether a process of this host that could be a member listens on a port."""
        address = self._transport.local_address._replace(port=port)
        # A member also has the UDP port. Most other servers do not, and are left alone.
        return is_taken(address) and is_taken(address, socket.SOCK_DGRAM)

    async def connect(self, address: Address) -> None:
        """Open and close a TCP connection."""
        (await dial(address, self._source)).socket.close()

    def service_resolver(self) -> Callable[[str], Awaitable[list[Address]]]:
        """Return a function that looks up DNS SRV records."""
        try:
            with loading:
                import dns.exception
                import dns.rdata
                import dns.resolver

                # Otherwise a response would cause an import.
                cast("Callable[[], None]", dns.rdata.load_all_types)()
        except ModuleNotFoundError:
            text = "a dnssrv+ seed needs dnspython: install the 'dns' extra of trio-gossip"
            raise LocalProtocolError(text) from None

        def look_up(name: str) -> list[Address]:
            try:
                # A new resolver reads the system's configuration again.
                records = dns.resolver.Resolver().resolve(
                    name, "SRV", search=True, lifetime=SRV_SECONDS
                )
            except dns.exception.DNSException as error:
                raise OSError(str(error)) from None
            found = (
                Address(each.target.to_text(omit_final_dot=True), each.port) for each in records
            )
            return [each for each in found if each.host not in ("@", ".") and each.port]

        return lambda name: trio.to_thread.run_sync(look_up, name, abandon_on_cancel=True)
