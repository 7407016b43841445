"""The entries of the setting ``quorum``, the machines that they stand for, and their lookups.

Each machine has one vote, so that two sides of a partition cannot both have a majority. An entry
that does not stand for exactly one machine keeps its vote, but never casts it.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

SILENT_LOOKUP_SECONDS: Final = 1.0
"""Seconds between two lookups of a listed host that does not respond. It may have a new address."""

LOOKUP_SECONDS: Final = 30.0
"""Seconds between two lookups of a listed host that responds."""


class Resolution(Enum):
    """What the lookups of an entry have shown."""

    UNKNOWN = auto()
    """No lookup has had an answer yet."""
    NO_MACHINE = auto()
    ONE_MACHINE = auto()
    SEVERAL_MACHINES = auto()


@attrs.frozen
class Machine:
    """One vote.

    Attributes:
        entries: The entries that stand for it, as the user wrote them.
        resolution: Unless this is ``ONE_MACHINE``, the vote has one entry and no addresses.
        addresses: The IP addresses at which its members may be.
        is_own: Whether this member runs on it.
    """

    entries: tuple[str, ...]
    resolution: Resolution
    addresses: frozenset[str] = frozenset()
    is_own: bool = False

    def is_same(self, other: Machine) -> bool:
        """Return whether two entries have led to one machine."""
        are_both_own = self.is_own and other.is_own
        return are_both_own or not self.addresses.isdisjoint(other.addresses)

    def joined_with(self, other: Machine) -> Machine:
        """Return one machine that has the entries and addresses of both."""
        return Machine(
            self.entries + other.entries,
            Resolution.ONE_MACHINE,
            self.addresses | other.addresses,
            is_own=self.is_own or other.is_own,
        )


class ListedHosts:
    """The listed hosts, as their latest lookups show them.

    Args:
        entries: The names and addresses of the setting.
        is_own: Returns whether an IP address is one of this member's host.

    Attributes:
        machines: The votes. The tuple is replaced when a lookup changes them.
    """

    def __init__(self, entries: Iterable[str], is_own: Callable[[str], bool]) -> None:
        self._is_own = is_own
        self._found = {entry: Machine((entry,), Resolution.UNKNOWN) for entry in entries}
        self._looked_up_at = dict.fromkeys(self._found, -math.inf)
        """When the latest lookup of each entry ended. It is infinity while one is running."""
        self.machines = tuple(self._found.values())

    def lookup_due_at(self, entry: str, *, is_silent: bool) -> float:
        """Return when an entry has to be looked up next."""
        return self._looked_up_at[entry] + (SILENT_LOOKUP_SECONDS if is_silent else LOOKUP_SECONDS)

    def start_lookup(self, entry: str) -> None:
        """Record that a lookup is running, so that no other one is due."""
        self._looked_up_at[entry] = math.inf

    def end_lookup(self, entry: str, addresses: Collection[str] | None, now: float) -> None:
        """Record the IP addresses of an entry, or None if the lookup had no answer."""
        self._looked_up_at[entry] = now
        if addresses is None:
            return  # an outage of DNS must not stop the cluster, so the last addresses stay
        self._found[entry] = self._machine_at(entry, addresses)
        self.machines = _without_duplicates(self._found.values())

    def _machine_at(self, entry: str, addresses: Collection[str]) -> Machine:
        """Return the vote of an entry. A machine has at most one address of each IP version."""
        if not addresses:
            return Machine((entry,), Resolution.NO_MACHINE)
        own = {address for address in addresses if self._is_own(address)}
        ipv6 = {address for address in addresses if ":" in address}
        for family in (ipv6, set(addresses) - ipv6):
            # A host often resolves its own name to all of its addresses, which count as one.
            others = family - own
            is_ambiguous = len(others) > 1 or (others and family & own)
            if is_ambiguous:
                return Machine((entry,), Resolution.SEVERAL_MACHINES)
        return Machine((entry,), Resolution.ONE_MACHINE, frozenset(addresses), is_own=bool(own))


def _without_duplicates(found: Iterable[Machine]) -> tuple[Machine, ...]:
    """Join the entries that lead to one machine."""
    machines: list[Machine] = []
    for machine in found:
        joined = machine
        # An entry with both IP versions can join two earlier entries that have one each.
        for earlier in [earlier for earlier in machines if earlier.is_same(machine)]:
            machines.remove(earlier)
            joined = earlier.joined_with(joined)
        machines.append(joined)
    return tuple(machines)
