"""What a search needs to know about the members that are already known.

Meeting a neighbour says nothing about the rest of the cluster, which a firewall may hide from both.

A member has an *alias* if it responds at another address than the one that it advertises: a second
interface, or a load balancer. A member that has moved looks the same, until it is asked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip._model.members import MemberState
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
        self._own_host = table.local.address.host
        self._aliases: dict[str, tuple[str, set[str]]] = {}
        """The advertised host and the aliases of each member that has any."""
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
        host = member.address.host
        if member.name == self.table.local.name:
            self._is_own_by_host.clear()  # the host's addresses may have changed
            if host != self._own_host:
                self._start_afresh(host)
            return

        if member.is_active and not self.is_own(host):
            self.remote.add(member.name)
        else:
            self.remote.discard(member.name)
        advertised, _ = self._aliases.get(member.name, (host, None))
        if not member.is_active or host != advertised:
            self._aliases.pop(member.name, None)

    def _start_afresh(self, own_host: str) -> None:
        """Handle a move of this member. Others may have announced its old or new address first."""
        self._own_host = own_host
        self._aliases.clear()
        for member in self._others():
            self.update(member)

    def _others(self) -> list[Member]:
        name = self.table.local.name
        return [member for member in self.table.members() if member.name != name]

    def oldest_remote(self) -> Member | None:
        """Return the oldest active member on another host, if there is one."""
        remote = [member for member in self.table.members() if member.name in self.remote]
        return min(remote, key=lambda member: member.life, default=None)

    def name_of(self, beacon: Beacon) -> str | None:
        """Return the name of the active member that sent a beacon, if it is one."""
        if self._names_version != self.table.version:
            self._names_by_token = {
                token_of(member.name, member.life): member.name for member in self.table.members()
            }
            self._names_version = self.table.version
        return self._names_by_token.get(beacon.token)

    def belongs_at(self, place: Place, name: str) -> bool:
        """Return whether a known member that has responded at a place shows that it was reached.

        A virtual address may lead to any host. If it has led to this member or to a neighbour, the
        other hosts behind it are still to be found.
        """
        return name in self.remote or self.is_own(place.host)

    def _is_listed_at(self, member: Member, place: Place) -> bool:
        host = member.address.host
        # Neighbours may advertise another address than the one searched.
        return host == place.host or (not place.is_seed and host == self.table.local.address.host)

    def _listed_at(self, place: Place, port: int | None) -> list[Member]:
        listed = [member for member in self._others() if self._is_listed_at(member, place)]
        return [member for member in listed if port in (None, member.address.port)]

    def is_member_at(self, place: Place, port: int | None) -> bool:
        """Return whether another active member advertises a place's host, with this port or any."""
        return bool(self._listed_at(place, port))

    def is_accounted_for(self, place: Place) -> bool:
        """Return whether this member knows who is at a place, so that a search is needless."""
        if self._is_alias(place, place.name):
            return True
        # A suspect may have given up its address, and another host may have taken it.
        listed = self._listed_at(place, place.port)
        return any(member.state is MemberState.ALIVE for member in listed)

    def _is_alias(self, place: Place, name: str | None) -> bool:
        return name in self._aliases and place.host in self._aliases[name][1]

    def _find_elsewhere(self, place: Place, name: str) -> Member | None:
        """Return the member with this name, unless it is listed at a place."""
        named = (member for member in self._others() if member.name == name)
        return next((member for member in named if not self._is_listed_at(member, place)), None)

    def may_have_moved_to(self, place: Place, name: str) -> bool:
        """Return whether it is news that a known member responds at a place."""
        if not self.belongs_at(place, name) or self._is_alias(place, name):
            return False
        return self._find_elsewhere(place, name) is not None

    def record_response(self, place: Place, name: str) -> None:
        """Record that a member is at a place. That is an alias, unless it is listed there."""
        if member := self._find_elsewhere(place, name):
            _, aliases = self._aliases.setdefault(name, (member.address.host, set()))
            aliases.add(place.host)
