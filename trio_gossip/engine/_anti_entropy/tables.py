"""Conversion of a member table to and from the frames of a push/pull exchange.

A table is sent as a ``SyncOpen``, any number of ``SyncMembers`` chunks, and a ``SyncEnd``.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import count
from typing import TYPE_CHECKING

from trio_gossip._model.members import FEATURE_BITS_MAX, LIFE_MAX, Member
from trio_gossip.codec._native.frames import LIVES_BYTES_MAX
from trio_gossip.codec.messages import Record, SyncEnd, SyncMembers, SyncOpen
from trio_gossip.engine.membership._records import record_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip.codec.messages import Frame


def _pack_features(members: Sequence[Member]) -> bytes:
    """Encode a width in bytes and each member's features, padded to a multiple of eight bytes."""
    width = (max((member.features for member in members), default=0).bit_length() + 7) // 8
    if not width:
        return b""
    data = bytes([width]) + b"".join(member.features.to_bytes(width, "big") for member in members)
    return data + bytes(-len(data) % 8)


def _unpack_features(data: bytes, records: Sequence[Record]) -> None:
    """Copy the output of :func:`_pack_features` into the records, unless it is malformed."""
    width = data[0] if data else 0
    if 0 < width <= FEATURE_BITS_MAX // 8 and len(data) > width * len(records):
        for start, record in zip(count(1, width), records, strict=False):
            if record.life:  # features belong to one process
                record.features = int.from_bytes(data[start : start + width], "big")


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
    ) -> Iterator[list[Frame]]:
        frames: list[Frame] = [opening]
        for start in range(0, len(members), chunk):
            if start:
                yield frames
                frames = []
            frames.append(
                SyncMembers([record_of(member) for member in members[start : start + chunk]])
            )
        lives = [member.life for member in members[: LIVES_BYTES_MAX // 8]]
        end.lives = struct.pack(f">{len(lives)}Q", *lives) if any(lives) else b""
        if len(end.state) == 8 and len(members) < LIVES_BYTES_MAX // 8:
            # The native protocol has no field for the services' state, so it is appended as an
            # extra lifetime id.
            end.lives = end.lives.ljust(8 * len(members), b"\0") + end.state
        if features := _pack_features(members):
            trailer = end.lives.ljust(8 * len(members) + 8, b"\0") + features
            end.lives = trailer if len(trailer) <= LIVES_BYTES_MAX else end.lives
        yield [*frames, end]

    def next_frames(self) -> list[Frame]:
        """Return the next chunk. The first includes the opening frame, and the last the end.

        Each write takes a pass of the event loop, during which the exchange occupies a slot.
        """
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

        This also copies the lives and features from the final frame into the records.
        """
        lives = struct.iter_unpack(">Q", frame.lives[: len(frame.lives) // 8 * 8])
        for record, (life,) in zip(self.records, lives, strict=False):
            record.life = life if life <= LIFE_MAX else 0
        _unpack_features(frame.lives[8 * frame.count + 8 :], self.records)
        return frame.count == len(self.records) == len(self._names)

    def find(self, name: str) -> Record | None:
        for record in self.records:
            if record.name == name:
                return record
        return None
