"""The entries of the setting ``quorum``, the machines that they stand for, and their lookups.

Each machine has one vote, so that two sides of a partition cannot both have a majority. An entry
that does not stand for exactly one machine keeps its vote, but never casts it.

A *denial* is the answer "no such name". Many resolvers also give it in an outage of DNS, which must
change no vote. But a deleted name must lose its vote, even if a member responds at its last
address, because addresses are reused. An outage hits all names, so the other names decide.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.addresses import is_ip
from trio_gossip._model.seeds import parse_seed

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

SILENT_LOOKUP_SECONDS: Final = 1.0
"""Seconds between two lookups of a listed host that does not respond, since it may have a new
address. It applies to all listed names while one of them may have been deleted.
"""

LOOKUP_SECONDS: Final = 30.0
"""Seconds between two lookups of a listed host that responds."""


class Resolution(Enum):
    """What the lookups of an entry have shown."""

    PENDING = auto()
    """The first lookup has not ended."""
    UNKNOWN = auto()
    """Every lookup so far has ended without an answer."""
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


class _DenialPhase(Enum):
    """How far a denial has been checked."""

    DOUBTED = auto()
    """No other host's name has resolved since."""
    RECHECK_DUE = auto()
    """DNS works. An outage may have ended just now, so the name gets one more lookup."""
    RECHECKING = auto()
    """That lookup is running. Unless it finds the name, the denial is believed."""


@attrs.define
class _Denial:
    """The denial of a name that still has its last addresses.

    Attributes:
        asked_since: The entries of which a lookup has started since. An earlier lookup may have
            had its answer just before an outage.
    """

    phase: _DenialPhase = _DenialPhase.DOUBTED
    asked_since: set[str] = attrs.Factory(set[str])


class ListedHosts:
    """The listed hosts, as their latest lookups show them.

    Args:
        entries: The names and addresses of the setting.
        is_own: Returns whether an IP address is one of this member's host.
        is_spare: Returns whether an IP address may be that of an unused interface of this host.

    Attributes:
        machines: The votes. The tuple is replaced when a lookup changes them.
    """

    def __init__(
        self,
        entries: Iterable[str],
        is_own: Callable[[str], bool],
        is_spare: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._is_own = is_own
        self._is_spare = is_spare
        self._found = {entry: Machine((entry,), Resolution.PENDING) for entry in entries}
        self._looked_up_at = dict.fromkeys(self._found, -math.inf)
        """When the latest lookup of each entry ended. It is infinity while one is running."""
        self._names = {entry for entry in self._found if not is_ip(parse_seed(entry).address.host)}
        self._denials: dict[str, _Denial] = {}
        self.machines = tuple(self._found.values())

    def read_addresses(self) -> bool:
        """Settle the pending entries that are IP addresses, and return whether there were any.

        Their lookups stay due, because the sockets learn from those whether IPv6 is needed.
        """
        pending = [
            entry
            for entry, machine in self._found.items()
            if machine.resolution is Resolution.PENDING and entry not in self._names
        ]
        for entry in pending:
            self._believe(entry, [parse_seed(entry).address.host.partition("%")[0]])
        return bool(pending)

    def lookup_due_at(self, entry: str, *, is_silent: bool) -> float:
        """Return when an entry has to be looked up next."""
        looked_up_at = self._looked_up_at[entry]
        if self._is_urgent(entry):
            return looked_up_at
        may_settle_denial = bool(self._denials) and entry in self._names
        if is_silent or may_settle_denial:
            return looked_up_at + SILENT_LOOKUP_SECONDS
        return looked_up_at + LOOKUP_SECONDS

    def _is_urgent(self, entry: str) -> bool:
        """Return whether the check of a denial waits for a lookup of an entry."""
        if entry in self._denials:
            return self._denials[entry].phase is _DenialPhase.RECHECK_DUE
        if not self._needs_dns(entry, self._found[entry].addresses):
            return False
        return any(entry not in denial.asked_since for denial in self._denials.values())

    def start_lookup(self, entry: str) -> None:
        """Record that a lookup is running, so that no other one is due."""
        self._looked_up_at[entry] = math.inf
        for name, denial in self._denials.items():
            denial.asked_since.add(entry)
            if name == entry and denial.phase is _DenialPhase.RECHECK_DUE:
                denial.phase = _DenialPhase.RECHECKING

    def end_lookup(self, entry: str, addresses: Collection[str] | None, now: float) -> None:
        """Record the IP addresses of an entry. A denial has none, and None means no answer."""
        self._looked_up_at[entry] = now
        denial = self._denials.get(entry)
        if addresses:
            self._believe(entry, addresses)
            self._support_denials(entry, addresses)
        elif denial is not None and denial.phase is _DenialPhase.RECHECKING:
            self._believe(entry, ())
        elif addresses is None and self._found[entry].resolution is Resolution.PENDING:
            self._found[entry] = Machine((entry,), Resolution.UNKNOWN)
            self.machines = _without_duplicates(self._found.values())
        elif addresses is None:
            return  # an outage of DNS must not stop the cluster, so the last addresses stay
        elif self._found[entry].addresses:
            self._denials.setdefault(entry, _Denial())
        else:
            self._believe(entry, ())  # no vote is at stake

    def _believe(self, entry: str, addresses: Collection[str]) -> None:
        self._denials.pop(entry, None)
        self._found[entry] = self._machine_at(entry, addresses)
        self.machines = _without_duplicates(self._found.values())

    def _support_denials(self, entry: str, addresses: Collection[str]) -> None:
        """Stop doubting the earlier denials of other hosts, if an answer shows that DNS works."""
        if not self._needs_dns(entry, addresses):
            return
        for name, denial in self._denials.items():
            is_other_host = self._found[name].addresses.isdisjoint(addresses)
            is_later = entry in denial.asked_since
            if denial.phase is _DenialPhase.DOUBTED and is_other_host and is_later:
                denial.phase = _DenialPhase.RECHECK_DUE

    def _needs_dns(self, entry: str, addresses: Collection[str]) -> bool:
        """Return whether an entry can have these addresses only while DNS works."""
        if not addresses or entry not in self._names:
            return False
        return not any(map(self._is_own, addresses))  # a host resolves its own name by itself

    def _machine_at(self, entry: str, addresses: Collection[str]) -> Machine:
        """Return the vote of an entry."""
        if not addresses:
            return Machine((entry,), Resolution.NO_MACHINE)
        found = frozenset(addresses)
        own = frozenset(filter(self._is_own, found))
        if not _is_ambiguous(found, own):
            return Machine((entry,), Resolution.ONE_MACHINE, found, is_own=bool(own))
        # systemd resolves a host's own name to the addresses of all its interfaces. One foreign
        # address rules that out: many hosts have the same address on a bridge, such as Docker's.
        if own and all(map(self._is_spare, found - own)):
            return Machine((entry,), Resolution.ONE_MACHINE, own, is_own=True)
        return Machine((entry,), Resolution.SEVERAL_MACHINES)


def _is_ambiguous(addresses: frozenset[str], own: frozenset[str]) -> bool:
    """Return whether an IP version has several addresses. Those in ``own`` count as one."""
    ipv6 = frozenset(address for address in addresses if ":" in address)
    for family in (ipv6, addresses - ipv6):
        others = family - own
        if len(others) > 1 or (others and family & own):
            return True
    return False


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
