"""The room in a member's expiring maps: its limits, and what did not fit."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple

from trio_gossip.services._expiring.rows import keep_ms_of, slot_untrusted

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


class Unit(StrEnum):
    """What a limit counts."""

    RECORDS = "records"
    BYTES = "bytes"


class Limits(NamedTuple):
    """The room for all maps together: ``expiring_records_max`` and ``expiring_bytes_max``."""

    records: int
    bytes: int


class _Missing(NamedTuple):
    """A row that did not fit."""

    keep_ms: int
    slot: str
    row: bytes


class Shortage:
    """Whether a member lacks rows of its peers or of its store, because it had no room for them.

    There is no room to remember all such rows, so the one that is kept longest stands for them. If
    its time is over, so is theirs. If it arrives while others still do not fit, the next comparison
    offers those again.

    Args:
        rows: A live view of the member's rows, by slot.
    """

    def __init__(self, rows: Mapping[str, bytes]) -> None:
        self._rows = rows
        self._missing: _Missing | None = None

    def record(self, rejected: Sequence[bytes]) -> None:
        """Record well-formed rows for which there was no room."""
        if not rejected:
            return
        row = max(rejected, key=keep_ms_of)
        keep_ms = keep_ms_of(row)
        if self.lasts_at(keep_ms):  # a row that is still missing outlasts these
            return
        slot = slot_untrusted(row)
        assert slot is not None
        self._missing = _Missing(keep_ms, slot, row)

    def lasts_at(self, wall_ms: float) -> bool:
        """Return whether a row is missing that is still kept at a wall time."""
        missing = self._missing
        if missing is None or missing.keep_ms <= wall_ms:
            return False
        held = self._rows.get(missing.slot)
        return held is None or held < missing.row
