"""An index of members by their host, so that finding a host's workers does not walk the table."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.members import Member


class HostIndex:
    """The names of some members of the table, by the host of their address."""

    def __init__(self) -> None:
        # A host has few workers. A tuple of them is small, and the garbage collector skips it.
        self._names: dict[str, tuple[str, ...]] = {}

    def names_on(self, host: str) -> Sequence[str]:
        """Return the names of a host's members."""
        return self._names.get(host, ())

    def add(self, member: Member) -> None:
        """Add a member that is not in the index."""
        host = member.address.host
        self._names[host] = (*self.names_on(host), member.name)

    def discard(self, member: Member) -> None:
        """Remove a member, if it is in the index."""
        host = member.address.host
        names = list(self._names.pop(host, ()))
        if member.name in names:
            names.remove(member.name)
        if names:
            self._names[host] = tuple(names)
