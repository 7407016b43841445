"""The interface through which a member searches the hosts of a real network for its cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection
    from contextlib import AbstractContextManager

    from trio import TaskStatus
    from trio.abc import HalfCloseableStream, Stream

    from trio_gossip._model.addresses import Address

QUERY_PREFIX: Final = b"\xd1TG1"
"""The first bytes of a beacon query. No packet of any wire or encryption format starts like this,
and members that do not know beacons drop it without a log line.
"""


Labels: TypeAlias = tuple[bytes, bytes]
"""A member's label, and the label of the traffic that it sends. They differ in the first step of
enabling encryption, because unencrypted traffic has no label.
"""


class ServiceRecord(NamedTuple):
    """A DNS SRV record. An empty host says that the service is not available."""

    priority: int
    weight: int
    address: Address


class QuerySocket(Protocol):
    """A datagram socket for queries to one host. It is separate, so that the errors from closed
    ports do not reach the failure detector.
    """

    def send(self, data: bytes, port: int) -> None:
        """Send a datagram, which may be lost."""
        ...

    async def receive(self) -> tuple[bytes, int]:
        """Return the next datagram and its source port."""
        ...


class NoNetworkError(OSError):
    """A broadcast could be sent on no network, so the lack of responses says nothing."""

    def __str__(self) -> str:
        """Return the reason, without the number that marks the failure as temporary."""
        return str(self.strerror)


class BroadcastSocket(Protocol):
    """A datagram socket for queries to all members on the local IPv4 networks."""

    def send(self, data: bytes) -> None:
        """Broadcast a datagram, which may be lost, or raise :class:`NoNetworkError`."""
        ...

    async def receive(self) -> tuple[bytes, Address]:
        """Return the next datagram and its source. Call this only after a successful send."""
        ...


class Locator(Protocol):
    """Direct access to a transport's sockets, below any encryption.

    Attributes:
        respond: Returns the response to a beacon query from a host, if there is one. While this is
            None, queries are ordinary packets.
        get_labels: Returns the current labels. A wrapper that adds a label replaces it.
        is_read: Whether the transport's user reads its datagrams. If not, :meth:`serve` must run.
        test_run: The mark of the pytest run that this process belongs to, or empty.
    """

    respond: Callable[[bytes, str], bytes | None] | None
    get_labels: Callable[[], Labels]
    is_read: bool
    test_run: bytes

    @property
    def own_host(self) -> str:
        """Return the address at which the other processes of this host listen."""
        ...

    def is_own(self, host: str) -> bool:
        """Return whether this member listens on an IP address."""
        ...

    def is_local(self, host: str) -> bool:
        """Return whether an IP address belongs to this host, whatever the bind address."""
        ...

    def has_route(self, hosts: Collection[str]) -> bool:
        """Return whether this host has a route and a link to one of some other hosts."""
        ...

    def has_lan(self) -> bool:
        """Return whether this member is on an IPv4 network that reaches beyond its host."""
        ...

    def find_other_users(self, ports: Collection[int]) -> dict[int, str]:
        """Return the other users whose processes have these ports of this host, where known."""
        ...

    async def serve(self) -> None:
        """Respond to queries and discard all other datagrams, until cancelled."""
        ...

    def open_queries(self, host: str) -> AbstractContextManager[QuerySocket]:
        """Open a socket for queries to an IP address, or raise OSError."""
        ...

    def open_broadcasts(self) -> AbstractContextManager[BroadcastSocket]:
        """Open a socket for broadcasts."""
        ...

    async def serve_broadcasts(
        self, respond: Callable[[bytes, str], bytes | None], *, task_status: TaskStatus[None]
    ) -> None:
        """Respond to broadcasts from this member's own port, until cancelled.

        Raises:
            OSError: Another program has the port for broadcasts.
        """
        ...

    def is_taken(self, port: int) -> bool:
        """Return whether a process of this host that could be a member listens on a port."""
        ...

    def listen(self, port: int) -> AbstractContextManager[Callable[[], Awaitable[Stream]]]:
        """Listen on another TCP port and yield a function that accepts, or raise OSError."""
        ...

    async def connect(self, address: Address) -> HalfCloseableStream:
        """Open a TCP connection, which works even if the listener is paused, or raise OSError."""
        ...

    def service_resolver(self) -> Callable[[str], Awaitable[list[ServiceRecord]]]:
        """Return a function that looks up DNS SRV records, and raises if it gets no answer.

        Raises:
            LocalProtocolError: The optional package for that is not installed.
        """
        ...
