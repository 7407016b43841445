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


class MemberTable(Protocol):
    """The part of the engine that lists members."""

    @property
    def local(self) -> Member: ...
    @property
    def version(self) -> int: ...
    @property
    def active(self) -> int: ...
    @property
    def cluster_id(self) -> bytes: ...
    @property
    def is_isolated(self) -> bool: ...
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
        self, table: MemberTable, listens_on: Callable[[str], bool], is_local: Callable[[str], bool]
    ) -> None:
        self.table = table
        self._listens_on = listens_on
        self.is_local = is_local
        self.remote: set[str] = set()
        self._is_own_by_host: dict[str, bool] = {}
        self._names_by_token: dict[bytes, str] = {}
        self._names_version = -1
        """The version of the table from which ``_names_by_token`` was made."""

    @property
    def is_named(self) -> bool:
        """Return whether this member has a cluster name. Without one, its cluster id is zeros."""
        return any(self.table.cluster_id)

    def is_own(self, host: str) -> bool:
        """Return whether an address is this member's host. The result is cached."""
        if host not in self._is_own_by_host:
            if len(self._is_own_by_host) >= HOSTS_MAX:
                self._is_own_by_host = {}
            is_advertised = host == self.table.local.address.host
            self._is_own_by_host[host] = is_advertised or self._listens_on(host)
        return self._is_own_by_host[host]

    def update(self, member: Member) -> None:
        """Take note of a member that has changed."""
        if member.name == self.table.local.name:
            self._is_own_by_host.clear()  # the host's addresses may have changed
        elif member.is_active and not self.is_own(member.address.host):
            self.remote.add(member.name)
        else:
            self.remote.discard(member.name)

    def name_of(self, beacon: Beacon) -> str | None:
        """Return the name of the active member that sent a beacon, if it is one."""
        if self._names_version != self.table.version:
            self._names_by_token = {
                token_of(member.name, member.life): member.name for member in self.table.members()
            }
            self._names_version = self.table.version
        return self._names_by_token.get(beacon.token)

    def belongs_at(self, place: Place, name: str | None) -> bool:
        """Return whether a known member that has responded at a place shows that it was reached.

        A virtual address may lead to any host. If it has led to this member or to a neighbour, the
        other hosts behind it are still to be found.
        """
        if name is None:
            return False
        return name in self.remote or self.is_own(place.host)

    def is_member_at(self, place: Place, port: int | None, name: str | None = None) -> bool:
        """Return whether another active member is at a place.

        Args:
            place: The place, of which only the host counts.
            port: The member's port, or None for any.
            name: A member that counts whatever address it advertises.
        """
        me = self.table.local
        hosts = [place.host]
        if not place.is_seed:  # neighbours may advertise another address than the one searched
            hosts.append(me.address.host)
        for member in self.table.members():
            if member.name == me.name:
                continue
            if member.name == name:
                return True
            if member.address.host in hosts and port in (None, member.address.port):
                return True
        return False
