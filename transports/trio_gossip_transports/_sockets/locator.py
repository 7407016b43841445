"""The sockets with which a member searches hosts for its cluster; see ``_model/locator.py``."""

from __future__ import annotations

import errno
import io
import os
import socket
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

import trio

from trio_gossip._model.addresses import Address, is_ip
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.locator import ServiceRecord
from trio_gossip._process.fork import close_in_children, loading
from trio_gossip._util.blocking_work import lookup_threads
from trio_gossip._util.run_mark import find_test_run
from trio_gossip_transports._sockets.accept import Accepter
from trio_gossip_transports._sockets.advertise import has_lan, has_route, is_local
from trio_gossip_transports._sockets.bind import is_taken, listen_beside
from trio_gossip_transports._sockets.broadcast import UdpBroadcasts, serve_broadcasts
from trio_gossip_transports._sockets.dial import dial

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Generator

    from trio_gossip._model.locator import Labels
    from trio_gossip.transport import Transport
    from trio_gossip_transports._sockets.addresses import SocketAddress

SRV_SECONDS: Final = 30.0
"""Seconds after which a lookup of SRV records counts as failed, and is repeated later. A name
server that is down takes its whole timeout for each search domain.
"""


class _UdpQuerySocket:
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
        """Returns the labels in use. ``EncryptedTransport`` sets it."""
        self.is_read = True
        self.test_run = find_test_run()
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
        here = self._transport.local_address
        return is_local(host) if here.is_wildcard else host == here.host

    def is_local(self, host: str) -> bool:
        return is_local(host)

    def has_route(self, hosts: Collection[str]) -> bool:
        return has_route(hosts)

    def has_lan(self) -> bool:
        return has_lan(self._transport.local_address)

    def find_other_users(self, ports: Collection[int]) -> dict[int, str]:
        """Return the ids of the other users whose processes have these UDP ports, on Linux."""
        found: dict[int, str] = {}
        for table in ("udp", "udp6"):  # see proc_net(5)
            with suppress(OSError, ValueError, IndexError):
                for line in Path("/proc/net", table).read_bytes().splitlines()[1:]:
                    port = int(line.split()[1][-4:], 16)
                    user = int(line.split()[7])
                    if port in ports and user != os.geteuid():
                        found[port] = str(user)
        return found

    async def serve(self) -> None:
        with suppress(OSError, trio.ClosedResourceError):  # the driver reports a broken transport
            while True:
                await self._transport.receive_packets()
                self._transport.refusals_nowait()

    @contextmanager
    def open_queries(self, host: str) -> Generator[_UdpQuerySocket]:
        found = socket.getaddrinfo(host.encode(), 0, 0, socket.SOCK_DGRAM, 0, socket.AI_NUMERICHOST)
        family, *_, target = found[0]
        with socket.socket(family, socket.SOCK_DGRAM) as udp:
            close_in_children(udp)
            udp.setblocking(False)
            if self._source is not None and len(self._source) == len(target):
                with suppress(OSError):  # a firewall may admit only the members' own addresses
                    udp.bind((self._source[0], 0, *self._source[2:]))
            yield _UdpQuerySocket(udp, cast("SocketAddress", target))

    @contextmanager
    def open_broadcasts(self) -> Generator[UdpBroadcasts]:
        with ExitStack() as closing:
            yield UdpBroadcasts(self._transport.local_address, closing)

    async def serve_broadcasts(
        self, respond: Callable[[bytes, str], bytes | None], *, task_status: trio.TaskStatus[None]
    ) -> None:
        await serve_broadcasts(self._transport, respond, task_status)

    def is_taken(self, port: int) -> bool:
        address = self._transport.local_address._replace(port=port)
        # A member also has the UDP port. Most other servers do not, and are left alone.
        return is_taken(address) and is_taken(address, socket.SOCK_DGRAM)

    @contextmanager
    def listen(self, port: int) -> Generator[Callable[[], Awaitable[trio.abc.Stream]]]:

        async def accept() -> trio.abc.Stream:
            return (await accepter.accept())[0]

        with listen_beside(self._source or self._transport.local_address, port) as tcp:
            close_in_children(tcp)
            closed = trio.Event()
            accepter = Accepter(tcp, closed)
            try:
                yield accept
            finally:
                closed.set()
                trio.lowlevel.notify_closing(tcp)

    async def connect(self, address: Address) -> trio.SocketStream:
        return await dial(address, self._source)

    def service_resolver(self) -> Callable[[str], Awaitable[list[ServiceRecord]]]:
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

        def new_resolver() -> dns.resolver.Resolver:
            """Read the system's configuration again, without the lines that libc would skip."""
            with suppress(ValueError):
                return dns.resolver.Resolver()
            lines = Path("/etc/resolv.conf").read_bytes().decode("latin-1").splitlines()
            servers = [line for line in lines if line.split()[:1] == ["nameserver"]]
            odd = [line for line in servers if not any(map(is_ip, line.split()[1:2]))]
            resolver = dns.resolver.Resolver(configure=False)
            text = io.StringIO("\n".join(line for line in lines if line not in odd))
            resolver.read_resolv_conf(text)  # pyright: ignore[reportUnknownMemberType]
            return resolver

        def look_up(name: str) -> list[ServiceRecord]:
            try:
                found = new_resolver().resolve(name, "SRV", search=True, lifetime=SRV_SECONDS)
            except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer):
                return []
            except dns.exception.DNSException as error:
                raise OSError(errno.EAGAIN, str(error)) from None
            hosts = (record.target.to_text().removesuffix(".") for record in found)
            return [
                ServiceRecord(record.priority, record.weight, Address(host, record.port))
                for record, host in zip(found, hosts, strict=True)
            ]

        return lambda name: lookup_threads.run(look_up, name)
