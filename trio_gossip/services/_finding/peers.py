"""What a search needs to know about the members that are already known."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from trio_gossip.codec._beacon import Beacon, token_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.members import Member
    from trio_gossip.services._finding.place import Place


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
    """The active members, by their beacons and their addresses."""

    def __init__(self, table: Table) -> None:
        self.table = table
        self._tokens: tuple[int, dict[bytes, str]] = (-1, {})

    @property
    def is_named(self) -> bool:
        """Return whether this member has a cluster name."""
        return any(self.table.cluster_id)

    def name_of(self, beacon: Beacon) -> str | None:
        """Return the name of the active member that sent a beacon, if it is one."""
        if self._tokens[0] != self.table.version:
            tokens = {token_of(each.name, each.life): each.name for each in self.table.members()}
            self._tokens = self.table.version, tokens
        return self._tokens[1].get(beacon.token)

    def is_member_at(self, place: Place, port: int | None, name: str | None = None) -> bool:
        """Return whether another member has ``name``, or a place's host and ``port`` if given."""
        me = self.table.local
        hosts = (place.host,) if place.is_seed else (place.host, me.address.host)
        return any(
            each.name == name or (each.address.host in hosts and port in (None, each.address.port))
            for each in self.table.members()
            if each.name != me.name
        )
