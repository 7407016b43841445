"""What a search needs to know about the members that are already known.

A *neighbour* is a member on this member's own host. Meeting one says nothing about the rest of the
cluster, which a firewall may hide from both.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip.codec._beacon import Beacon, token_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from trio_gossip._model.members import Member
    from trio_gossip.services._finding.place import Place

HOSTS_MAX: Final = 4096
"""Maximum number of addresses for which a member remembers whether they are its own. It then
forgets them all, and asks the system again.
"""


class Table(Protocol):
    """The part of the engine that lists members."""

    @property
    def local(self) -> Member: ...
    @property
    def version(self) -> int: ...
    @property
    def active(self) -> int: ...
    @property
    def cluster_id(self) -> bytes: ...
    def members(self) -> Sequence[Member]: ...


class Peers:
    """The active members, by their beacons and their hosts.

    Args:
        table: The engine.
        listens_on: Returns whether this member listens on an address.
        is_local: Returns whether an address belongs to this host, whatever the bind address.

    Attributes:
        remote: The names of the active members on other hosts.
    """

    def __init__(
        self, table: Table, listens_on: Callable[[str], bool], is_local: Callable[[str], bool]
    ) -> None:
        self.table = table
        self._listens_on = listens_on
        self.is_local = is_local
        self.remote: set[str] = set()
        self._own: dict[str, bool] = {}
        self._tokens: tuple[int, dict[bytes, str]] = (-1, {})

    @property
    def is_named(self) -> bool:
        """Return whether this member has a cluster name."""
        return any(self.table.cluster_id)

    def is_own(self, host: str) -> bool:
        """Return whether an address is this member's host."""
        if host not in self._own:
            self._own = self._own if len(self._own) < HOSTS_MAX else {}
            self._own[host] = host == self.table.local.address.host or self._listens_on(host)
        return self._own[host]

    def update(self, member: Member) -> None:
        """Take note of a member that has changed."""
        if member.name == self.table.local.name:
            self._own.clear()  # the host's addresses may have changed
        elif member.is_active and not self.is_own(member.address.host):
            self.remote.add(member.name)
        else:
            self.remote.discard(member.name)

    def name_of(self, beacon: Beacon) -> str | None:
        """Return the name of the active member that sent a beacon, if it is one."""
        if self._tokens[0] != self.table.version:
            tokens = {token_of(each.name, each.life): each.name for each in self.table.members()}
            self._tokens = self.table.version, tokens
        return self._tokens[1].get(beacon.token)

    def belongs_at(self, place: Place, name: str | None) -> bool:
        """Return whether a member can stand for a place. A virtual address may lead to any host."""
        return name is not None and (name in self.remote or self.is_own(place.host))

    def is_member_at(self, place: Place, port: int | None, name: str | None = None) -> bool:
        """Return whether another member has ``name``, or a place's host and ``port`` if given."""
        me = self.table.local
        hosts = (place.host,) if place.is_seed else (place.host, me.address.host)
        return any(
            each.name == name or (each.address.host in hosts and port in (None, each.address.port))
            for each in self.table.members()
            if each.name != me.name
        )
