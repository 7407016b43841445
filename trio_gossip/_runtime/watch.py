"""What changes in versioned state, for the application: a snapshot, then every change."""

from __future__ import annotations

import reprlib
from collections import OrderedDict
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.iterator import BufferedIterator
from trio_gossip._util.exports import exported_from
from trio_gossip.services._state.records import Scope

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip.services._state.records import Record, Slot

CHANGES_SUBSCRIPTIONS_MAX: Final = 1024
"""Open iterations over changes, of both views of one cluster. One more raises
``LocalProtocolError``."""


@exported_from("trio_gossip")
@attrs.frozen
class StateChange:
    """A key has another value than before. Writing the same one again changes nothing.

    Attributes:
        owner: the member whose key it is; for a shared key, the writer of the value, or of the
            deleted value: the member that deleted it is not always known.
        key: its name.
        value: the present value; None if there is none any more.
    """

    owner: str
    key: str
    value: bytes | None = attrs.field(repr=reprlib.repr)


@exported_from("trio_gossip")
class StateChanges(BufferedIterator[StateChange]):
    """An iteration over changes: first all keys as they are, then each that changes. A sync context
    manager and an async iterator; it ends when the cluster stops or it is closed.

    Nothing is missed, and nothing piles up: a key that changes again before the last change was
    read is told once, with its newest value, and one that comes and goes meanwhile not at all. So a
    reader that sleeps costs at most one entry for each key that it has seen or that there is.
    """

    def __init__(self, registry: StateChangesRegistry, scope: Scope, prefix: str) -> None:
        self.plane = scope
        self.prefix = prefix
        self._pending: OrderedDict[Slot, StateChange] = OrderedDict()
        self._seen: dict[Slot, None] = {}
        super().__init__(self._pending, registry.remove)

    def publish(self, slot: Slot, change: StateChange) -> None:
        """Note a change."""
        if change.value is None and slot not in self._seen:
            self._pending.pop(slot, None)  # the reader never knew of it
            return
        self._pending[slot] = change
        self._wake()

    def _pop_buffered(self) -> StateChange:
        slot, change = self._pending.popitem(last=False)
        if change.value is None:
            self._seen.pop(slot, None)
        else:
            self._seen[slot] = None
        return change


class StateChangesRegistry:
    """All iterations of one cluster that somebody can still read."""

    def __init__(self) -> None:
        self._open: WeakKeyDictionary[StateChanges, None] = WeakKeyDictionary()
        self._ended = False

    def __len__(self) -> int:
        return len(self._open)

    def add(self, scope: Scope, prefix: str, records: Iterable[Record]) -> StateChanges:
        """Begin an iteration, with what there is.

        Raises:
            LocalProtocolError: there are too many.
        """
        if len(self._open) >= CHANGES_SUBSCRIPTIONS_MAX:
            raise LocalProtocolError(
                f"more than {CHANGES_SUBSCRIPTIONS_MAX} iterations over changes are open"
            )
        changes = StateChanges(self, scope, prefix)
        for record in records:
            owner = record.writer if scope is Scope.STATE else ""
            changes.publish(
                (owner, record.key), StateChange(record.writer, record.key, record.value)
            )
        if self._ended:
            changes.end()
        else:
            self._open[changes] = None
        return changes

    def remove(self, changes: StateChanges) -> None:
        """Forget an iteration."""
        self._open.pop(changes, None)

    def publish(
        self, scope: Scope, slot: Slot, before: Record | None, after: Record | None
    ) -> None:
        """Tell every iteration that wants it; never blocks."""
        if not self._open or (before and after and before.value == after.value):
            return
        shown = after or before
        assert shown is not None, "nothing was shown before and nothing is now"
        change = StateChange(shown.writer, slot[1], None if after is None else after.value)
        for changes in self._open:
            if changes.plane is scope and slot[1].startswith(changes.prefix):
                changes.publish(slot, change)

    def end(self) -> None:
        """The cluster has stopped: iterations end after what still waits."""
        self._ended = True
        for changes in self._open:
            changes.end()
        self._open.clear()
