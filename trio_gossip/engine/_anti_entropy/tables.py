"""Conversion of a member table to and from the frames of a push/pull exchange.

A table is sent as a ``SyncOpen``, any number of ``SyncMembers`` chunks, and a ``SyncEnd``.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import TYPE_CHECKING

from trio_gossip._model.members import LIFE_MAX, Member
from trio_gossip.codec._native.frames import LIVES_BYTES_MAX
from trio_gossip.codec.messages import Record, SyncEnd, SyncMembers, SyncOpen
from trio_gossip.engine.membership._records import record_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip.codec.messages import Frame


class TableSender:
    """The frames of a table snapshot, built lazily so that a large table causes no stall."""

    def __init__(
        self,
        opening: SyncOpen,
        members: Sequence[Member],
        chunk: int,
        cluster: bytes,
        state: bytes = b"",
    ) -> None:
        opening.state_size = len(state)
        end = SyncEnd(len(members), b"", cluster, state)
        self._frames = self._split(opening, members, chunk, end)

    @staticmethod
    def _split(
        opening: SyncOpen, members: Sequence[Member], chunk: int, end: SyncEnd
    ) -> Iterator[Frame]:
        yield opening
        for start in range(0, len(members), chunk):
            yield SyncMembers([record_of(member) for member in members[start : start + chunk]])
        lives = [member.life for member in members[: LIVES_BYTES_MAX // 8]]
        end.lives = struct.pack(f">{len(lives)}Q", *lives) if any(lives) else b""
        if len(end.state) == 8 and len(members) < LIVES_BYTES_MAX // 8:
            # The native protocol has no field for the services' state, so it is appended as an
            # extra lifetime id. Older members ignore the extra id.
            end.lives = end.lives.ljust(8 * len(members), b"\0") + end.state
        yield end

    def next_frame(self) -> Frame:
        """Return the next frame. The last frame is a :class:`SyncEnd`."""
        return next(self._frames)


class TableReader:
    """A buffer for a peer's table. No record is merged until the table is complete."""

    def __init__(self, records_max: int) -> None:
        self._records_max = records_max
        self._names: set[str] = set()
        self.records: list[Record] = []

    def add(self, frame: SyncMembers) -> bool:
        """Add a chunk of records. Return False if the table now exceeds the size limit."""
        self.records += frame.records
        self._names.update(record.name for record in frame.records)
        return len(self.records) <= self._records_max

    def is_complete(self, frame: SyncEnd) -> bool:
        """Return whether all records have arrived, with no member listed twice.

        This also copies the lifetime ids from the final frame into the records.
        """
        lives = struct.iter_unpack(">Q", frame.lives[: len(frame.lives) // 8 * 8])
        for record, (life,) in zip(self.records, lives, strict=False):
            record.life = life if life <= LIFE_MAX else 0
        return frame.count == len(self.records) == len(self._names)

    def find(self, name: str) -> Record | None:
        """Return the record of the member called ``name``, or None."""
        for record in self.records:
            if record.name == name:
                return record
        return None
