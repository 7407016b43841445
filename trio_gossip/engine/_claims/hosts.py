"""An index of members by their host, so that finding a host's workers does not walk the table."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip._model.members import Member


class HostIndex:
    """The names of some members of the table, by the host of their address."""

    def __init__(self) -> None:
        self._names: dict[str, dict[str, None]] = {}

    def names_on(self, host: str) -> Iterable[str]:
        return self._names.get(host, ())

    def add(self, member: Member) -> None:
        self._names.setdefault(member.address.host, {})[member.name] = None

    def discard(self, member: Member) -> None:
        """Remove a member, if it is in the index."""
        host = member.address.host
        names = self._names.get(host, {})
        names.pop(member.name, None)
        if not names:
            self._names.pop(host, None)
