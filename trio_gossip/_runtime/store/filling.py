"""The store's table that says whether the file has ever held a copy of the cluster's keys.

A member may write before it has had those keys. After a restart, a file with only such writes must
not pass for the cluster's. The table has one row, which can only rise from ``_UNFILLED`` to
``_FILLED``, so the processes of a host need not agree. A file without the row, such as a store
of 0.19 or one of ``open_cluster``, counts as filled if it has any key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._runtime.store.expiring_keys import EXPIRING
from trio_gossip._runtime.store.shared_keys import SHARED
from trio_gossip._runtime.store.table import Table
from trio_gossip.services._finding.arrival import ArrivalStage

if TYPE_CHECKING:
    from trio_gossip._runtime.key_gate import KeyGate
    from trio_gossip._runtime.store.keeper import Keeper
    from trio_gossip._runtime.store.table import Row

FILLING: Final = "filling"

_KEY: Final = "keys"
_UNFILLED: Final = b"\x00"
_FILLED: Final = b"\x01"


class Filling:
    """The link between the file's row and the member's gate."""

    def __init__(self, keeper: Keeper, gate: KeyGate) -> None:
        self._keeper = keeper
        self._gate = gate
        self._row: bytes | None = None
        """The row that has been read from the current file."""
        self.table = Table(FILLING, max, self._load, self._refill, self._replaced, self._read_late)

    def loaded(self) -> None:
        """Handle the end of a file that was read before the start."""
        if self._is_filled():
            self._gate.record_saved_keys()
        else:
            self.save()

    def save(self) -> None:
        """Queue the row as a note, which the file gets no earlier than the keys before it."""
        arrival = self._gate.arrival
        if arrival.stage is not ArrivalStage.UNGUARDED:
            self._keeper.backlog.note(FILLING, _KEY, _FILLED if arrival.is_readable else _UNFILLED)

    def _is_filled(self) -> bool:
        if self._row is None:
            return not self._keeper.tables_read.isdisjoint((SHARED, EXPIRING))
        return self._row != _UNFILLED

    def _load(self, rows: list[Row], _is_running: bool) -> None:
        self._row = dict(rows).get(_KEY, self._row)

    def _replaced(self) -> None:
        self._row = None

    def _read_late(self) -> bool:
        self.loaded()
        self.save()  # replaces the note that was queued while the file was unread
        return True

    def _refill(self) -> list[Row]:
        self.save()
        return []
