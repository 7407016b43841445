"""The routes and names of a simulated network: loopback, interfaces, virtual addresses and DNS."""

from __future__ import annotations

import math
import random
import socket
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs
import trio

from trio_gossip._model.addresses import Address
from trio_gossip._runtime.exposure import is_loopback
from trio_gossip_transports._memory.fabric import Fabric
from trio_gossip_transports._memory.links import Path

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

LOOPBACK: Final = "127.0.0.1"

_NOWHERE: Final = ":nowhere"
"""The host that traffic without a route goes to. No real host name has a colon."""


class Interface(NamedTuple):
    """A host's second interface, which has the default route."""

    address: str
    is_reachable: bool


@attrs.define(eq=False)
class Routes(Fabric):
    """A fabric in which a host's name is only one of its addresses.

    Attributes:
        shared: The hosts that run several processes, and so have a loopback address.
        interfaces: The second interface of each host that has one.
        virtual: The hosts behind each virtual address.
        bound: For each endpoint that does not listen on all addresses of its host, its address.
        borrowed: The endpoints that stand for a single socket, and not for a member's two.
        listeners: The endpoints that hear broadcasts.
        moved: The address of each host that has changed it, the latest change last.
        vacated: The addresses that a host has ever given up.
    """

    shared: set[str] = attrs.Factory(set[str])
    interfaces: dict[str, Interface] = attrs.Factory(dict[str, Interface])
    virtual: dict[str, Sequence[str]] = attrs.Factory(dict[str, "Sequence[str]"])
    bound: dict[Address, str] = attrs.Factory(dict[Address, str])
    borrowed: set[Address] = attrs.Factory(set[Address])
    listeners: list[Address] = attrs.Factory(list[Address])
    moved: dict[str, str] = attrs.Factory(dict[str, str])
    vacated: set[str] = attrs.Factory(set[str])
    _rng: random.Random = attrs.field(init=False)
    _dead_end: Path = attrs.field(init=False, factory=lambda: Path.cut_for_good(-math.inf))

    def __attrs_post_init__(self) -> None:
        self._rng = random.Random(f"{self.seed} virtual addresses")

    def address_of(self, host: str) -> str:
        """Return a host's address on the cluster's network, which at first is its name."""
        return self.moved.get(host, host)

    def move(self, host: str, address: str) -> None:
        """Give a host another address, and silence the streams that used its previous one."""
        previous = self.address_of(host)
        if address == previous:
            return
        self.vacated.add(previous)
        self.moved.pop(host, None)
        self.moved[host] = address
        for endpoint in self.endpoints.values():
            if endpoint.address.host == host:
                for stream, seen_at in endpoint.streams.items():
                    if seen_at == previous or seen_at in self.virtual:
                        stream.sever()

    def has_lost(self, host: str, address: str) -> bool:
        """Return whether a host has given up an address."""
        return address in self.vacated and not self.is_own(host, address)

    def _owner_of(self, address: str) -> str:
        """Return the host that has an address. Of two, it is the one that took it last."""
        for host in reversed(self.moved):
            if self.moved[host] == address:
                return host
        is_name_of_host = address in self.hosts and address not in self.moved
        return address if is_name_of_host or address not in self.vacated else _NOWHERE

    def is_own(self, host: str, address: str) -> bool:
        """Return whether an address belongs to one of a host's interfaces."""
        second = self.interfaces.get(host)
        is_local = host in self.shared and is_loopback(Address(address, 0))
        return is_local or address in (self.address_of(host), second and second.address)

    def route(self, host: str, address: Address) -> Address:
        """Return the endpoint address that traffic from ``host`` to ``address`` reaches."""
        if not (self.shared or self.virtual or self.interfaces or self.moved):
            return super().route(host, address)  # No host has more than one address.
        if address.host in self.virtual:
            # Like a load balancer, a virtual address leads to any of the hosts behind it.
            chosen = self._rng.choice(self.virtual[address.host])
            address = address._replace(host=self.address_of(chosen))
        found = super().route(host, address)
        if self.moved and address.host not in self.added:
            found = address._replace(host=self._owner_of(address.host))
        for owner, interface in self.interfaces.items():
            if interface.address == address.host:
                found = address._replace(host=owner if interface.is_reachable else _NOWHERE)
        if self.is_own(host, address.host):
            # A host always reaches its own addresses, even an interface that others cannot reach.
            found = address._replace(host=host)
        # An endpoint that is bound to one address is closed at the host's other addresses. Nothing
        # listens on port 0.
        is_listening = self.bound.get(found, address.host) == address.host
        return found if is_listening else found._replace(port=0)

    def source(self, host: str, port: int, target: str) -> Address:
        """Return the source address that receivers see on traffic from ``host`` to ``target``."""
        if host not in self.shared:
            return super().source(host, port, target)
        return Address(self.bound.get(Address(host, port)) or self.towards(host, target), port)

    def towards(self, host: str, target: str) -> str:
        """Return the address of the interface through which a host sends to ``target``."""
        if self.is_own(host, target):
            return target
        second = self.interfaces.get(host)
        inside = self.hosts, self.virtual, self.added, self.vacated, self.moved.values()
        if second is None or any(target in addresses for addresses in inside):
            return self.address_of(host)
        return second.address

    def path(self, source: str, target: str, *, create: bool = False) -> Path:
        """Return the path from ``source`` to ``target``."""
        if _NOWHERE in (source, target):
            return self._dead_end
        return super().path(source, target, create=create)


@attrs.frozen(eq=False)
class Outage:
    """A failure of the lookups of one name, on one host or, with None, on all."""

    name: str
    host: str | None
    is_temporary: bool


class Names:
    """The name server of a simulated network. A name without records resolves to itself.

    Args:
        has_link: Returns whether a host can reach the name server.

    Attributes:
        records: The addresses of each name, and the seconds that a lookup takes.
        outages: The current failures.
    """

    def __init__(self, has_link: Callable[[str], bool] = lambda _: True) -> None:
        self._has_link = has_link
        self.records: dict[str, tuple[Sequence[str], float]] = {}
        self.outages: list[Outage] = []

    async def resolve(self, host: str, address: Address) -> list[Address]:
        """Look up a name for a process on ``host``, and fail as ``getaddrinfo`` does."""
        found, delay = self.records.get(address.host, ([address.host], 0.0))
        await trio.sleep(delay)
        failures = [
            outage.is_temporary
            for outage in self.outages
            if outage.name == address.host and outage.host in (None, host)
        ]
        is_out_of_reach = address.host in self.records and not self._has_link(host)
        if is_out_of_reach or any(failures):
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        if failures or not found:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [address._replace(host=answer) for answer in found]
