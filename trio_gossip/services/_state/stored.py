"""What the state service asks of a store, and the encoding of a shared key's record in it.

Encoded records of one key compare as bytes in the same order as the records themselves, so a file
keeps the newer one without decoding either.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from trio_gossip._model.members import name_error
from trio_gossip.services._state.records import (
    GENERATION_MAX,
    STAMP_MAX,
    VALUE_BYTES_MAX,
    VERSION_MAX,
    Record,
    is_key,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip.services._state.lineage import LineageTracker

_STAMP_BYTES: Final = 8
_REST: Final = Struct(">xQQ?")
"""A zero that ends the writer's name, the generation, the version, and whether a value follows."""


class SharedFile:
    """The part of a store that keeps the shared keys. This base class stands for no store."""

    path = ""

    def is_working(self) -> bool:
        """Return whether changes are being saved at present."""
        return False

    def keep(self, record: Record) -> None:
        """Save a record."""

    def drop(self, record: Record, lineage: LineageTracker) -> None:
        """Remove a record that has no replacement. Dropping a tombstone advances the horizon."""

    def drop_aside(self, record: Record) -> None:
        """Remove a record that was set aside."""

    def keep_lineage(self, lineage: LineageTracker) -> None:
        """Save the origin and the horizon, after the records."""


NO_FILE: Final = SharedFile()


def encode_row(record: Record) -> bytes:
    """Encode a record without its key: the timestamp, the writer, ``_REST`` and the value."""
    value = record.value
    stamp = record.stamp.to_bytes(_STAMP_BYTES, "big")
    rest = _REST.pack(record.gen, record.version, value is not None)
    return b"".join((stamp, record.writer.encode(), rest, value or b""))


def decode_rows(rows: Iterable[tuple[str, bytes]]) -> list[Record]:
    """Decode keys with their encoded records, omitting those that no member can have written."""
    records: list[Record] = []
    writers: dict[bytes, str | None] = {}  # a file has many rows and few writers
    for key, row in rows:
        name_end = row.find(0, _STAMP_BYTES)
        if name_end < 0 or not is_key(key):
            continue
        value_start = name_end + _REST.size
        if not 0 <= len(row) - value_start <= VALUE_BYTES_MAX:
            continue  # the row is cut short, or its value is too long
        name = row[_STAMP_BYTES:name_end]
        if name not in writers:
            writers[name] = _decode_writer(name)
        writer = writers[name]
        stamp = int.from_bytes(row[:_STAMP_BYTES])
        gen, version, is_live = _REST.unpack_from(row, name_end)
        # Peers reject a whole message if one of its records is outside of these ranges.
        is_dot_valid = 0 < gen <= GENERATION_MAX and 0 < version <= VERSION_MAX
        if writer and is_dot_valid and 0 < stamp <= STAMP_MAX:
            value = row[value_start:] if is_live else None
            records.append(Record(writer, gen, version, key, stamp, value))
    return records


def _decode_writer(name: bytes) -> str | None:
    """Return a writer's name, or None if no member can have it."""
    writer = name.decode(errors="surrogateescape")
    return None if name_error(writer) else writer
