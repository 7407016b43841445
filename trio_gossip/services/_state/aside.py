"""The shared keys that a member has set aside, because the cluster may have deleted them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from trio_gossip.services._state.store import ignore

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._state.records import Record, StateLimits


class Aside:
    """Records that are neither visible nor replicated, within the limits of a scope.

    Attributes:
        records: The records, by key.
        kept: Called with each record that is added.
        dropped: Called with each record that is removed.
    """

    def __init__(self, limits: StateLimits) -> None:
        self._limits = limits
        self._bytes = 0
        self.records: dict[str, Record] = {}
        self.kept: Callable[[Record], None] = ignore
        self.dropped: Callable[[Record], None] = ignore

    def add(self, record: Record) -> bool:
        """Add a record unless its key is here already, and return whether there was room."""
        if record.key in self.records:
            return True
        limits = self._limits
        if len(self.records) >= limits.records or self._bytes + record.size > limits.bytes:
            return False
        self.records[record.key] = record
        self._bytes += record.size
        self.kept(record)
        return True

    def discard(self, key: str) -> None:
        """Remove a key, if it is here."""
        if (record := self.records.pop(key, None)) is not None:
            self._bytes -= record.size
            self.dropped(record)
