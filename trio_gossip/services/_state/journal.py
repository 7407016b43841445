"""The keys of state that this process has written, and that no call of ``confirm`` has settled."""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip.services._state.records import Record, Scope, Slot

if TYPE_CHECKING:
    from collections.abc import Mapping

    from trio_gossip.services._state.store import Store

DROPPED_MAX: Final = 1024
"""Number of keys by which the journal of unconfirmed writes may exceed twice the records of their
scope. Beyond it, the keys whose tombstones were dropped are removed (``state_journal_pruned``).
"""


class Owed(NamedTuple):
    """What a peer has to prove, for some of the writes.

    Attributes:
        records: The current record of each written slot. No scope is empty.
        has_forgotten_deletion: Whether the tombstone of a per-member key has been dropped. No
            record can then show that the peer has deleted the key.
    """

    records: dict[Scope, dict[Slot, Record]]
    has_forgotten_deletion: bool


class WriteJournal:
    """The number of the latest unsettled write to each slot. It holds no values.

    Attributes:
        written: The number of local writes so far.
        settled: The number of the write up to which all are settled.
    """

    def __init__(self, replicas: Mapping[Scope, Store]) -> None:
        self._replicas = replicas
        self._numbers: dict[Scope, dict[Slot, int]] = {scope: {} for scope in replicas}
        """In each scope, the numbers ascend."""
        self._pruned = dict.fromkeys(replicas, 0)
        """The number of the latest write that was pruned in each scope."""
        self.written = 0
        self.settled = 0

    def __len__(self) -> int:
        return sum(map(len, self._numbers.values()))

    def add(self, scope: Scope, slot: Slot) -> None:
        self.written += 1
        numbers = self._numbers[scope]
        numbers.pop(slot, None)
        numbers[slot] = self.written
        if len(numbers) > 2 * len(self._replicas[scope].slots.held) + DROPPED_MAX:
            self._prune(scope)

    def _prune(self, scope: Scope) -> None:
        replica = self._replicas[scope]
        replica.increment("state_journal_pruned")
        numbers = self._numbers[scope]
        for slot in [slot for slot in numbers if slot not in replica.slots.held]:
            self._pruned[scope] = max(self._pruned[scope], numbers.pop(slot))

    def settle(self, number: int) -> None:
        """Forget the writes up to a number."""
        self.settled = max(self.settled, number)
        for numbers in self._numbers.values():
            for slot, _ in list(takewhile(lambda entry: entry[1] <= number, numbers.items())):
                del numbers[slot]

    def after(self, number: int) -> Owed:
        """Return what proves the writes after a number."""
        records: dict[Scope, dict[Slot, Record]] = {}
        has_forgotten_deletion = self._pruned[Scope.STATE] > number
        for scope, numbers in self._numbers.items():
            slots = self._replicas[scope].slots
            for slot, written in reversed(numbers.items()):
                if written <= number:
                    break
                # Another writer's newer record stands in for the write that it has replaced.
                if (record := slots.get(slot)) is not None:
                    records.setdefault(scope, {})[slot] = record
                # Once a shared key's tombstone is dropped, no member can enforce that deletion.
                elif scope is Scope.STATE:
                    has_forgotten_deletion = True
        return Owed(records, has_forgotten_deletion)
