"""Watches on versioned state: a snapshot, followed by every change, coalesced by key."""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

import attrs

from trio_gossip._model.errors import LocalUnavailableError
from trio_gossip._model.items import KeyedItem
from trio_gossip._runtime.host import Feature
from trio_gossip._runtime.iterator import BufferedIterator
from trio_gossip._util.exports import exported_from
from trio_gossip._util.json_values import decode_value, load_json
from trio_gossip.services._state.records import Scope

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip.services._state.records import Record, Slot

CHANGES_SUBSCRIPTIONS_MAX: Final = 1024
"""Maximum number of open ``changes()`` iterators of one cluster, for state and expiring maps
together. One more raises ``LocalProtocolError``.
"""


@exported_from("trio_gossip")
@attrs.frozen(repr=False, getstate_setstate=False)
class StateChange(KeyedItem):
    """A change of a key's value. Writing the same value again is not a change.

    Attributes:
        owner: The member that owns the key. For a shared key, the writer of the value, or of the
            deleted value, because the member that deleted it is not always known.
        key: The key's name. Errors and the ``repr`` hide it if it belongs to an expiring map.
        value: The current value, or None if the key was removed.
    """

    owner: str
    key: str
    value: bytes | None

    def json(self, *, default: Any = None) -> Any:
        """Decode the value as JSON, or return ``default`` if the key was removed.

        Raises:
            ValueError: The value is not valid JSON.
        """
        return decode_value(self.key, self.value, load_json, default, self._map_name)


@exported_from("trio_gossip")
class StateChanges(BufferedIterator[StateChange]):
    """A stream of state changes: first the current value of every key, then each change.

    It is a sync context manager and an async iterator. Iteration ends when the cluster stops or the
    iterator is closed.

    No key is missed, and the buffer stays bounded, because changes are coalesced. A key that
    changes again before it was read is reported once, with its newest value. A key that is created
    and removed between two reads is not reported. So a slow reader costs at most one entry for each
    key that it has seen or that exists.
    """

    def __init__(self, registry: StateChangesRegistry, scope: Scope | str, prefix: str) -> None:
        self.plane = scope
        self.prefix = prefix
        self._pending: OrderedDict[Slot, StateChange] = OrderedDict()
        self._seen: dict[Slot, None] = {}
        """The keys that exist as far as the reader knows."""
        super().__init__(self._pending, registry.remove)

    def publish(self, slot: Slot, change: StateChange) -> None:
        """Queue a change, replacing any unread change of the same key."""
        if change.value is None and slot not in self._seen:
            self._pending.pop(slot, None)  # the reader never saw this key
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


class ItemChanges(StateChanges):
    """The changes that a command shows, for which another writer of the same value is one too."""

    def take_unread(self) -> list[StateChange]:
        """Remove and return all buffered changes, without waiting."""
        return [self._pop_buffered() for _ in range(len(self._pending))]


class StateChangesRegistry(Feature):
    """The registry of one cluster's open :class:`StateChanges`, held by weak reference."""

    def __init__(self) -> None:
        self._open: WeakKeyDictionary[StateChanges, None] = WeakKeyDictionary()
        self._ended = False

    def __len__(self) -> int:
        return len(self._open)

    def add(self, scope: Scope | str, prefix: str, records: Iterable[Record]) -> StateChanges:
        """Open an iterator that starts with the existing ``records``.

        Raises:
            LocalProtocolError: Too many iterators are open.
        """
        changes = StateChanges(self, scope, prefix)
        self.register(changes, records)
        return changes

    def register(self, changes: StateChanges, records: Iterable[Record]) -> None:
        """Like :meth:`add`, for an iterator that the caller has created."""
        if len(self._open) >= CHANGES_SUBSCRIPTIONS_MAX:
            raise LocalUnavailableError(
                f"more than {CHANGES_SUBSCRIPTIONS_MAX} iterators over state changes are open"
            )
        for record in records:
            owner = record.writer if changes.plane is Scope.STATE else ""
            changes.publish(
                (owner, record.key), StateChange(record.writer, record.key, record.value)
            )
        if self._ended:
            changes.end()
        else:
            self._open[changes] = None

    def remove(self, changes: StateChanges) -> None:
        self._open.pop(changes, None)

    def publish(
        self, scope: Scope, slot: Slot, before: Record | None, after: Record | None
    ) -> None:
        """Pass a change to every iterator whose scope and prefix match, without blocking."""
        if not self._open:
            return
        audience = StateChanges
        if before is not None and after is not None and before.value == after.value:
            if before.writer == after.writer:
                return  # writing the same value again is no change
            audience = ItemChanges
        shown = after or before
        assert shown is not None, "nothing was shown before and nothing is now"
        _, key = slot
        change = StateChange(shown.writer, key, None if after is None else after.value)
        self.deliver(scope, slot, change, audience)

    def deliver(
        self,
        scope: Scope | str,
        slot: Slot,
        change: StateChange,
        audience: type[StateChanges] = StateChanges,
    ) -> None:
        """Queue a change of a scope, or of the expiring map of that name.

        Only iterators of the class ``audience`` get it.
        """
        _, key = slot
        for changes in self._open:
            is_watched = changes.plane == scope and key.startswith(changes.prefix)
            if is_watched and isinstance(changes, audience):
                changes.publish(slot, change)

    def end(self) -> None:
        """End all iterators, because the cluster has stopped. Buffered changes stay readable."""
        self._ended = True
        for changes in self._open:
            changes.end()
        self._open.clear()
