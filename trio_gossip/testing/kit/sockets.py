"""The transport of a process on a shared host, which behaves as real sockets do.

It can listen on all interfaces, responds to beacons, and has a locator for the search.
"""

# pyright: reportPrivateUsage=false
# ruff: noqa: D102 - the methods are described in Transport and Locator

from __future__ import annotations

import errno
import socket
from collections import deque
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.addresses import PORT_DEFAULT, Address
from trio_gossip._model.locator import QUERY_PREFIX, NoNetworkError
from trio_gossip._model.seeds import LAN
from trio_gossip._runtime.exposure import is_loopback
from trio_gossip.testing.kit.routes import LOOPBACK
from trio_gossip.testing.kit.wire import GatedStream, Wire
from trio_gossip.transport import nothing
from trio_gossip_transports._sockets.advertise import refresh_advertised

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Generator, Sequence

    from trio_gossip._model.locator import Labels, ServiceRecord
    from trio_gossip.testing.kit.hosts import HostNetwork
    from trio_gossip.transport import Packet
    from trio_gossip_transports import MemoryTransport

_WILDCARD: Final = "0.0.0.0"  # noqa: S104 - nothing is bound


class HostWire(Wire):
    """The sockets of one process on ``host``, bound to ``wanted``. They are their own locator.

    Raises:
        OSError: The port is in use, or the address is not one of the host's.
    """

    def __init__(self, name: str, network: HostNetwork, host: str, wanted: Address) -> None:
        routes = network._routes
        self._routes = routes
        bound = _WILDCARD if wanted.is_wildcard else _literal(wanted.host)
        if not (wanted.is_wildcard or routes.is_own(host, bound)):
            text = f"cannot bind {wanted}: it is not an address of the host {host}"
            raise OSError(errno.EADDRNOTAVAIL, text)
        inner = network.transport(host, wanted.port)
        super().__init__(name, inner, network.trace, network._names, is_opaque=lambda: True)
        self._network = network
        self._host = host
        self._local = Address(bound, self.inner.local_address.port)
        self._advertised = self._local
        if wanted.is_wildcard:
            self.address_for([], keep=False)
        else:
            routes.bound[self.inner.local_address] = bound
        self.respond: Callable[[bytes, str], bytes | None] | None = None
        self.get_labels: Callable[[], Labels] = lambda: (b"", b"")
        """Returns the labels in use. ``EncryptedTransport`` sets it."""
        self.is_read = True
        self.test_run = b""

    @property
    def local_address(self) -> Address:
        return self._local

    @property
    def advertise_address(self) -> Address:
        """Return the bound address, or the last result of :meth:`address_for`."""
        return self._advertised

    def address_for(self, peers: Sequence[Address], *, keep: bool) -> Address:
        """Choose an address by the rules for real sockets, from the simulated routes."""

        def source_towards(target: str, _family: socket.AddressFamily) -> str | None:
            source = self._routes.towards(self._host, target)
            return None if is_loopback(Address(source, 0)) else source

        if self._local.is_wildcard:
            self._advertised = refresh_advertised(
                self._advertised, peers, {socket.AF_INET}, keep=keep, route=source_towards
            )
        return self._advertised

    @property
    def locator(self) -> HostWire:
        return self

    async def resolve(self, address: Address) -> list[Address]:
        """Look up a name, which may be ``localhost``."""
        return await super().resolve(address._replace(host=_literal(address.host)))

    async def aclose(self) -> None:
        if not self._is_closed:  # another process may have the port by now
            self._routes.bound.pop(self.inner.local_address, None)
        await super().aclose()

    def _can_reach(self, host: str) -> bool:
        return not is_loopback(self._local) or self._routes.is_own(self._host, host)

    def _send(self, data: bytes, address: Address, peer_name: str | None) -> None:
        if self._can_reach(address.host):
            super()._send(data, address, peer_name)

    async def dial(
        self, address: Address, peer_name: str | None, connected: Callable[[], None]
    ) -> GatedStream:
        """Open a stream. A socket that is bound to loopback reaches no other host."""
        if not self._can_reach(address.host):
            raise OSError(errno.EINVAL, "Invalid argument")
        return await super().dial(address, peer_name, connected)

    def filter_packets(self, packets: list[Packet]) -> list[Packet]:
        """Respond to beacon queries, and pass the other packets on."""
        others: list[Packet] = []
        for packet in super().filter_packets(packets):
            if self.respond is None or not packet.data.startswith(QUERY_PREFIX):
                others.append(packet)
            elif (response := self.respond(packet.data, packet.source.host)) is not None:
                self.send_packet(response, packet.source)
        return others

    # -- the locator --------------------------------------------------------------------

    @property
    def own_host(self) -> str:
        return LOOPBACK if self._local.is_wildcard else self._local.host

    def is_own(self, host: str) -> bool:
        here = self._local
        return self._routes.is_own(self._host, host) if here.is_wildcard else host == here.host

    def is_local(self, host: str) -> bool:
        return self._routes.is_own(self._host, host)

    def has_route(self, hosts: Collection[str]) -> bool:
        return bool(hosts) and self.has_lan()

    def has_lan(self) -> bool:
        return self._network._links.has_link(self._host)

    def find_other_users(self, ports: Collection[int]) -> dict[int, str]:
        """Return nothing: a simulated host has one user."""
        return {}

    async def serve(self) -> None:
        while True:
            await self.receive_packets()
            self.refusals_nowait()

    def is_taken(self, port: int) -> bool:
        address = Address(self._host, port)
        return address in self._routes.endpoints and address not in self._routes.borrowed

    async def connect(self, address: Address) -> GatedStream:
        return await self.dial(address, None, nothing)

    @contextmanager
    def listen(self, port: int) -> Generator[Callable[[], Awaitable[trio.abc.Stream]]]:
        async def accept() -> trio.abc.Stream:
            return GatedStream((await endpoint.accept_stream())[0], self.gate, lambda _: None)

        with self._borrow(port) as endpoint:
            yield accept

    @contextmanager
    def _borrow(self, port: int) -> Generator[MemoryTransport]:
        endpoint = self._network.transport(self._host, port)
        if not self._local.is_wildcard:
            self._routes.bound[endpoint.local_address] = self._local.host
        self._routes.borrowed.add(endpoint.local_address)
        try:
            yield endpoint
        finally:
            self._routes.borrowed.remove(endpoint.local_address)
            self._routes.bound.pop(endpoint.local_address, None)
            endpoint._close()

    @contextmanager
    def open_queries(self, host: str) -> Generator[_MemoryQuerySocket]:
        with self._borrow(0) as endpoint:
            yield _MemoryQuerySocket(self, endpoint, host)

    @contextmanager
    def open_broadcasts(self) -> Generator[_MemoryBroadcastSocket]:
        """Open an endpoint for broadcasts. All hosts are on one network."""
        with self._borrow(0) as endpoint:
            yield _MemoryBroadcastSocket(self, endpoint)

    async def serve_broadcasts(
        self, respond: Callable[[bytes, str], bytes | None], *, task_status: trio.TaskStatus[None]
    ) -> None:
        """Respond to broadcasts, until cancelled. Endpoints share no port, so this has its own."""
        with self._borrow(0) as endpoint:
            self._routes.listeners.append(endpoint.local_address)
            try:
                task_status.started()
                while True:
                    packets = await endpoint.receive_packets()
                    await self.gate.wait()
                    for query, source in packets:
                        response = respond(query, source.host)
                        if response is not None and not self._is_closed:
                            self.send_packet(response, source)
            finally:
                self._routes.listeners.remove(endpoint.local_address)

    def service_resolver(self) -> Callable[[str], Awaitable[list[ServiceRecord]]]:
        """Return a function that finds no SRV records, so that the service's domain is used."""

        async def look_up(_name: str) -> list[ServiceRecord]:
            await trio.lowlevel.checkpoint()
            return []

        return look_up


class _MemoryQuerySocket:
    def __init__(self, wire: HostWire, endpoint: MemoryTransport, host: str) -> None:
        self._wire = wire
        self._endpoint = endpoint
        self._host = host
        self._unread: deque[Packet] = deque()

    def send(self, data: bytes, port: int) -> None:
        if self._wire._can_reach(self._host) and not self._wire.gate.is_dead:
            self._wire._record("send", Address(self._host, port), "beacon query")
            self._endpoint.send_packet(data, Address(self._host, port))

    async def receive(self) -> tuple[bytes, int]:
        while not self._unread:
            self._unread += await self._endpoint.receive_packets()
            self._endpoint.refusals_nowait()
        data, source = self._unread.popleft()
        return data, source.port


class _MemoryBroadcastSocket:
    def __init__(self, wire: HostWire, endpoint: MemoryTransport) -> None:
        self._wire = wire
        self._endpoint = endpoint
        self._unread: deque[Packet] = deque()

    def send(self, data: bytes) -> None:
        wire = self._wire
        routes = wire._routes
        if wire.gate.is_dead:
            return
        if not wire.has_lan():
            raise NoNetworkError(errno.ENETDOWN, "this host is on no IPv4 network")
        wire._record("send", Address(LAN, PORT_DEFAULT), "beacon query")
        for listener in routes.listeners:
            host = routes.bound.get(listener) or routes.address_of(listener.host)
            # Another host's loopback address would lead to this host.
            is_hidden = is_loopback(Address(host, 0)) and listener.host != wire._host
            if wire._can_reach(host) and not is_hidden:
                self._endpoint.send_packet(data, listener._replace(host=host))

    async def receive(self) -> tuple[bytes, Address]:
        while not self._unread:
            self._unread += await self._endpoint.receive_packets()
            self._endpoint.refusals_nowait()
        return self._unread.popleft()


def _literal(host: str) -> str:
    return LOOPBACK if host == "localhost" else host
