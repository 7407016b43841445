"""Copy-on-write membership tables, which let thousands of engines fit into one process.

With separate tables, N engines that know each other need memory for N * N entries. Here, all
engines share one :class:`TableBase`, and each :class:`SharedTable` stores only the entries that
differ from it. In a stable cluster, that is only the member's own entry.
"""
# ruff: noqa: D102 - the methods of SharedTable are described in Membership

from __future__ import annotations

import math
from typing import TYPE_CHECKING, NoReturn

import attrs

from trio_gossip._model.members import MemberState
from trio_gossip.engine.membership._digest import Tally
from trio_gossip.engine.membership._table import Entry, Membership

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member


class SharedEntry(Entry):
    """A read-only entry of a base table. Changing it would change the view of every member."""

    __slots__ = ()

    def __init__(self, member: Member, changed_at: float) -> None:
        values = {"member": member, "proven": member.incarnation, "changed_at": changed_at}
        for name, value in values.items():
            object.__setattr__(self, name, value)

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"{self.member.name}: a shared entry is read-only")


@attrs.frozen(slots=True, weakref_slot=False, eq=False)
class TableBase:
    """The immutable membership table that all members of a converged cluster share.

    Attributes:
        entries: One entry per member, in the order in which the members were given.
        rows: The same entries, by name.
        names: The name of the member at each address.
        digest, buckets: The digests over all entries. See
        :class:`~trio_gossip.engine.membership._digest.Tally`.
    """

    entries: tuple[SharedEntry, ...]
    rows: Mapping[str, SharedEntry]
    names: Mapping[Address, str]
    digest: int
    buckets: tuple[int, ...]

    @classmethod
    def of(cls, members: Sequence[Member], *, now: float = 0.0) -> TableBase:
        """Build the base table for ``members``, which have all been alive since ``now``.

        Raises:
            ValueError: There are no members, two share a name or an address, or a member is not
                alive. A suspect or dead member needs timers in every engine, which a base cannot
                provide.
        """
        for member in members:
            if member.state is not MemberState.ALIVE:
                raise ValueError(f"{member.name} is {member.state}, not alive")
        entries = tuple(SharedEntry(member, now) for member in members)
        rows = {entry.member.name: entry for entry in entries}
        names = {member.address: member.name for member in members}
        if not len(names) == len(rows) == len(entries) > 0:
            raise ValueError("a base needs members, each with its own name and address")
        tally = Tally.of(members)
        return cls(entries, rows, names, tally.digest, tuple(tally.buckets))


class SharedTable(Membership):
    """One member's copy-on-write view of a shared base table. It behaves like its parent class.

    Unchanged entries are the base's objects, shared by all members. The first change to an entry
    makes a private copy. The parent's fields hold less: ``_entries`` has only the private
    entries, ``_order`` only the newcomers (members that are not in the base), and ``_addresses``
    only the addresses whose owners may differ from the base (see ``_moved``).

    The probe order is a permutation that is computed rather than stored. In each round, position
    ``i`` maps to slot ``(start + step * i) mod size``, where ``start`` and ``step`` are drawn for
    that round. The slots are the base's members followed by the newcomers, so every member is
    visited once per round. As in the parent, a newcomer swaps positions with a random slot. It is
    visited in this round or, if that position has already passed, in the next. A reaped member's
    slot stays empty until the member returns or, for a newcomer's slot, until another newcomer
    reuses it.

    The class has no ``__slots__``, so that another subclass of the parent can be mixed in.

    Args:
        base: The member's initial view.
        rng: Draws the first probe order. It may be the engine's own generator.
    """

    def __init__(self, base: TableBase, rng: random.Random) -> None:
        super().__init__()
        self._base = base
        self.tally = Tally(base.digest, base.buckets)
        self._active = len(base.entries)
        self._gone: dict[str, None] = {}  # reaped members of the base
        self._holes: list[int] = []  # indexes of reaped newcomers in _order
        self._moved: dict[Address, None] = {}
        self._swaps: dict[int, int] = {}  # positions whose slot overrides the formula
        self._begin_round(rng)

    # -- reading ------------------------------------------------------------------------

    def __len__(self) -> int:
        return self._slots - len(self._gone) - len(self._holes)

    def __iter__(self) -> Iterator[Entry]:
        rows: dict[str, Entry] = {**self._base.rows, **self._entries}  # faster than many lookups
        for name in self._gone:
            del rows[name]
        return iter(rows.values())

    def snapshot(self) -> Iterable[Entry]:
        """Return the present entries, including the shared ones. Iteration copies them already."""
        return iter(self)

    def get(self, name: str) -> Entry | None:
        found = self._entries.get(name)
        if found is not None or name in self._gone:
            return found
        return self._base.rows.get(name)

    def knows_address(self, address: Address) -> bool:
        if address in self._base.names and address not in self._moved:
            return True
        return super().knows_address(address)

    def name_at(self, address: Address) -> str | None:
        shared = self._base.names.get(address)
        return super().name_at(address) if shared is None or address in self._moved else shared

    # -- changing: copy on write --------------------------------------------------------

    def adopt(self, me: Member, *, now: float, rng: random.Random) -> Entry:
        """Return the local member's entry, private from the start because the engine keeps it."""
        return self._own(super().adopt(me, now=now, rng=rng))

    def replace(self, entry: Entry, member: Member, *, now: float) -> Entry:
        return super().replace(self._own(entry), member, now=now)

    def witness(self, entry: Entry, incarnation: int) -> None:
        if incarnation > entry.proven:
            super().witness(self._own(entry), incarnation)

    def touch(self, entry: Entry, *, now: float) -> None:
        super().touch(self._own(entry), now=now)

    def bury(self, entry: Entry, *, now: float, keep: float) -> None:
        super().bury(self._entries.get(entry.member.name, entry), now=now, keep=keep)

    def _own(self, entry: Entry) -> Entry:
        """Return the member's private entry, copying ``entry`` if there is none yet."""
        name = entry.member.name
        own = self._entries.get(name)
        if own is None:
            own = Entry(entry.member, entry.proven, entry.changed_at)
            self._entries[name] = own
        return own

    def _take_address(self, member: Member) -> None:
        self._move(member.address)
        super()._take_address(member)

    def _drop_address(self, member: Member) -> None:
        self._move(member.address)
        super()._drop_address(member)

    def _move(self, address: Address) -> None:
        """Make ``_addresses``, rather than the base, authoritative for this address."""
        if address not in self._moved and address in self._base.names:
            self._moved[address] = None
            self._addresses[address] = self._base.names[address]

    # -- the probe order ----------------------------------------------------------------

    @property
    def _slots(self) -> int:
        return len(self._base.entries) + len(self._order)

    def _place(self, entry: Entry, rng: random.Random) -> None:
        name = entry.member.name
        if name in self._base.rows:
            del self._gone[name]
        elif self._holes:
            self._order[self._holes.pop()] = entry
        else:
            self._order.append(entry)
            last = self._slots - 1
            other = int(rng.random() * (last + 1))
            self._swaps[last] = last
            displaced = self._slot_at(other)
            self._swaps[other] = last
            self._swaps[last] = displaced

    def _displace(self, entry: Entry) -> None:
        name = entry.member.name
        self._entries.pop(name, None)
        if name in self._base.rows:
            self._gone[name] = None
        else:
            self._holes.append(self._order.index(entry))

    def _begin_round(self, rng: random.Random) -> None:
        """Draw a new probe order. ``step`` is coprime to ``size``, so every slot is visited."""
        self._walk = 0
        size = self._slots
        self._size = size
        self._swaps.clear()
        self._start = int(rng.random() * size)
        self._step = 1 + int(rng.random() * size)
        while math.gcd(self._step, size) != 1:
            self._step = 1 + int(rng.random() * size)

    def _slot_at(self, position: int) -> int:
        slot = self._swaps.get(position)
        return (self._start + self._step * position) % self._size if slot is None else slot

    def _row_in(self, slot: int) -> Entry | None:
        base = self._base.entries
        if slot >= len(base):
            entry = self._order[slot - len(base)]
            return entry if self._entries.get(entry.member.name) is entry else None
        shared = base[slot]
        name = shared.member.name
        own = self._entries.get(name)
        return shared if own is None and name not in self._gone else own

    def next_in_walk(self, wanted: Callable[[Entry], bool], rng: random.Random) -> Entry | None:
        """Return the next matching entry in the probe order, which is redrawn after each round."""
        for _ in range(self._slots + 1):
            if self._walk >= self._slots:
                self._begin_round(rng)
            entry = self._row_in(self._slot_at(self._walk))
            self._walk += 1
            if entry is not None and wanted(entry):
                return entry
        return None

    def pick(self, count: int, wanted: Callable[[Entry], bool], rng: random.Random) -> list[Entry]:
        """Return up to ``count`` distinct random matching entries, sampled as in the parent."""
        size = self._slots
        chosen: list[Entry] = []
        if count <= 0:
            return chosen  # The loop below checks the count only after it has chosen an entry.
        # A small table is searched completely, and a large one with up to three draws per slot.
        is_small = len(self) < 3 * count
        draws = (int(rng.random() * size) for _ in range(3 * size))
        slots = rng.sample(range(size), size) if is_small else draws
        for slot in slots:
            entry = self._row_in(slot)  # None in the slot of a reaped member
            if entry is not None and entry not in chosen and wanted(entry):
                chosen.append(entry)
                if len(chosen) == count:
                    break
        if not chosen and not is_small:
            # The draws may all have missed, but callers take an empty result to mean that no entry
            # is wanted.
            rows = (self._row_in(slot) for slot in range(size))
            rest = [entry for entry in rows if entry is not None and wanted(entry)]
            return rng.sample(rest, min(count, len(rest)))
        return chosen
