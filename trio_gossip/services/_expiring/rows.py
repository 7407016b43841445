"""The record of an expiring key, which is the same bytes in memory, on the wire and in a store.

Of two rows of one key, the larger is the newer. Rows are never turned into objects, so they take
little memory, and the garbage collector does not visit them.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from trio_gossip.services._state.records import KEY_BYTES_MAX, STAMP_MAX, VALUE_BYTES_MAX

MAP_NAME_BYTES_MAX: Final = 64
"""Maximum size of an expiring map's name, in bytes of UTF-8. A longer name raises an error."""

HEAD: Final = Struct(">QQQHHI")
"""The timestamp; the deadline (0 for a deletion) and the time until which the row is kept, in
milliseconds since 1970; and the offsets at which the slot, the writer and the value end.
"""

_SLOT_END: Final = HEAD.size + MAP_NAME_BYTES_MAX + 1 + KEY_BYTES_MAX


def encode_row(slot: str, writer: str, value: bytes, times: tuple[int, int, int]) -> bytes:
    """Encode a row. A *slot* is a map's name, a zero and a key; ``times`` start ``HEAD``."""
    where = slot.encode()
    who = writer.encode()
    start = HEAD.size + len(where) + len(who)
    head = HEAD.pack(*times, start - len(who), start, start + len(value))
    return b"".join((head, where, who, value))


def slot_untrusted(row: bytes) -> str | None:
    """Return a row's slot, or None if no member can have written the row."""
    if len(row) < HEAD.size:
        return None
    stamp, deadline, keep, slot_end, start, end = HEAD.unpack_from(row)
    is_framed = slot_end < start <= end == len(row) <= start + VALUE_BYTES_MAX
    if not (is_framed and slot_end <= _SLOT_END and stamp <= STAMP_MAX and deadline <= keep):
        return None
    try:
        slot = row[HEAD.size : slot_end].decode()
    except UnicodeDecodeError:
        return None
    return slot if "\0" in slot else None


def value_of(row: bytes | None, now_ms: float) -> bytes | None:
    """Return a row's value, or None if it is deleted or has expired."""
    if row is None:
        return None
    _, deadline, _, _, start, _ = HEAD.unpack_from(row)
    return row[start:] if now_ms < deadline else None


def writer_of(row: bytes) -> str:
    """Return the name of the member that wrote a row."""
    _, _, _, slot_end, start, _ = HEAD.unpack_from(row)
    return row[slot_end:start].decode(errors="replace")
