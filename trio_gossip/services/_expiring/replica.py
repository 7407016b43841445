"""One member's copy of all expiring maps.

Expiry writes and sends nothing: reads check the deadline. Each row, even a deletion, is kept for
its map's whole ttl. It therefore outlives every older value of its key, and none of them returns.
"""

from __future__ import annotations

import math
from collections import defaultdict
from hashlib import blake2b
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, Final, TypeAlias
from zlib import crc32

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.engine._plane import SUM_MASK
from trio_gossip.services._expiring.rows import HEAD, encode_row, slot_untrusted, value_of
from trio_gossip.services._state.records import COUNTER_BITS, HybridClock
from trio_gossip.services._state.store import ignore

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from contextlib import AbstractContextManager

RECORDS_MAX: Final = 131_072
"""Maximum number of records in all expiring maps together. A deleted or expired key counts until a
minute after its map's ttl. Writing a further key raises an error (``expiring_full``). A member
accepts twice as many from its peers, because both sides of a partition may fill up.
"""

BYTES_MAX: Final = 128 * 1024 * 1024
"""Maximum bytes of records in all expiring maps together. A write that needs more raises an error
(``expiring_full``). A member accepts twice as much from its peers.
"""

EXPIRED_MAX: Final = 256
"""Maximum number of expiring keys that are reported to watchers or dropped in one step. The others
follow in later steps, and cannot be read meanwhile.
"""

BUCKETS: Final = 1024
"""Number of buckets in a comparison of expiring maps. It is part of the wire format."""

Changed: TypeAlias = dict[str, tuple[bytes | None, bytes | None]]
"""The former and the current live row of some slots."""


@attrs.define
class Usage:
    """One map's live keys, its records including the deleted and expired, and their bytes."""

    keys: int = 0
    records: int = 0
    bytes: int = 0


class Replica:
    """The newest row of each slot. Any thread may call the methods.

    Args:
        name: The local member's name.
        skew_ms: Milliseconds by which two clocks may differ.
        lock: Held during each change. It must be reentrant.
        bump: Increments a counter.

    Attributes:
        rows: The rows by slot. A change is one assignment, so reading needs no lock.
        kept: Called with the slot and row of each record that has to be saved.
        dropped: Called with those of each record that is dropped without a replacement.
    """

    def __init__(
        self,
        name: str,
        skew_ms: int,
        lock: AbstractContextManager[object],
        bump: Callable[[str], None] = ignore,
    ) -> None:
        self._name = name
        self.lock = lock
        self.bump = bump
        self.skew_ms = skew_ms
        self.rows: dict[str, bytes] = {}
        self.usage: defaultdict[str, Usage] = defaultdict(Usage)
        self.size = 0
        self.writes = 0
        self.kept: Callable[[str, bytes], None] = ignore
        self.dropped: Callable[[str, bytes], None] = ignore
        self.shown: dict[str, bytes] = {}
        """The rows that are live as far as watchers know."""
        self._clock = HybridClock(skew_ms)
        self._terms: defaultdict[int, dict[str, int]] = defaultdict(dict)
        """For each bucket and slot, the time until which the row is kept, above its hash."""
        self._timers: list[tuple[int, str]] = []
        self._hidden_ms = 0
        """The latest deadline that has counted as passed."""
        self._written: dict[str, bytes] = {}
        self._changed: Changed = {}

    @property
    def fullness(self) -> float:
        """Return the share of the nearer limit that is in use."""
        return max(len(self.rows) / RECORDS_MAX, self.size / BYTES_MAX)

    def write(self, slot: str, value: bytes | None, ttl: float, span: float, now_ms: float) -> bool:
        """Set or delete a key of a map whose ttl is ``span``; return whether it had a value.

        Raises:
            LocalProtocolError: A limit is reached. Nothing has changed.
        """
        with self.lock:
            held = self.rows.get(slot)
            clock = self._clock
            held_stamp, _, held_keep, *_ = HEAD.unpack_from(held or bytes(HEAD.size))
            clock.rewind(int(now_ms))
            clock.advance(now_ms)
            stamp = max(clock.tick(int(now_ms)), held_stamp + 1)
            # Counted from the wall clock, a slow member's renewal would shorten the key's life.
            began = stamp >> COUNTER_BITS
            deadline = 0 if value is None else began + math.ceil(1000 * ttl)
            keep = max(began + math.ceil(1000 * span), held_keep)
            row = encode_row(slot, self._name, value or b"", (stamp, deadline, keep))
            if limit := self._lacks_room(held, row, 1):
                self.bump("expiring_full")
                name = slot.partition("\0")[0]  # not the key, which may be a secret
                raise LocalProtocolError(
                    f"no room in the expiring map {name!r}: the limit is {limit} for all maps,"
                    " and a deleted or expired key counts until its map's ttl has passed"
                )
            self._put(slot, held, row, now_ms)
            self.kept(slot, row)
            self._written[slot] = row
            self.writes += 1
            return value_of(held, now_ms) is not None

    def merge_untrusted(
        self, rows: Iterable[bytes], now_ms: float, *, is_saved: bool = False
    ) -> list[bytes]:
        """Store the rows that are new, and return those for which there is no room."""
        rejected: list[bytes] = []
        far = int(now_ms + self.skew_ms) << COUNTER_BITS
        with self.lock:
            for row in rows:
                if (slot := slot_untrusted(row)) is None:
                    self.bump("expiring_malformed")
                    continue
                if (held := self.rows.get(slot)) and held >= row:
                    continue
                # The keys of one fast clock stay for long, and must not fill everybody's maps.
                is_far = (stamp := int.from_bytes(row[:8])) > far
                if self._lacks_room(held, row, 0.5 if is_far and not held else 2):
                    self.bump("expiring_rejected")
                    rejected.append(row)
                    continue
                if not is_far:
                    self._clock.observe(stamp)
                self._put(slot, held, row, now_ms)
                if not is_saved:
                    self.kept(slot, row)
        return rejected

    def _lacks_room(self, held: bytes | None, row: bytes, share: float) -> str:
        if held is None and len(self.rows) >= share * RECORDS_MAX:
            return f"{RECORDS_MAX} records"
        if self.size + len(row) - len(held or b"") <= share * BYTES_MAX:
            return ""
        # A renewal or deletion always fits, even if its writer has a longer name.
        is_larger = not held or len(value_of(row, -1) or b"") > len(value_of(held, -1) or b"")
        return f"{BYTES_MAX} bytes" if is_larger else ""

    def _put(self, slot: str, held: bytes | None, row: bytes, now_ms: float) -> None:
        _, deadline, keep, _, _, _ = HEAD.unpack_from(row)
        self.rows[slot] = row
        self._bucket(slot)[slot] = keep << 64 | int.from_bytes(blake2b(row, digest_size=8).digest())
        shown = row if now_ms < deadline else None
        self._account(slot, shown, held is None, len(row) - len(held or b""))
        heappush(self._timers, (deadline if shown else keep + self.skew_ms, slot))
        if len(self._timers) > 2 * len(self.rows) + 64:  # replaced rows leave their timers behind
            timers = [(self._due(each), each) for each in self.rows]
            heapify(timers)
            self._timers = timers

    def _bucket(self, slot: str) -> dict[str, int]:
        return self._terms[crc32(slot.encode()) % BUCKETS]

    def _account(self, slot: str, shown: bytes | None, records: int, size: int) -> None:
        """Set what watchers see of a slot, and add records and bytes to its map's usage."""
        before = self.shown.pop(slot, None)
        self._changed[slot] = self._changed.get(slot, (before,))[0], shown
        if shown:
            self.shown[slot] = shown
        elif row := self.rows.get(slot):
            self._hidden_ms = max(self._hidden_ms, HEAD.unpack_from(row)[1])
        usage = self.usage[name := slot.partition("\0")[0]]
        usage.keys += (shown is not None) - (before is not None)
        usage.records += records
        usage.bytes += size
        self.size += size
        if not usage.records:
            del self.usage[name]

    def take_changes(self) -> tuple[dict[str, bytes], Changed]:
        """Return the local writes since the last call, and all changes."""
        with self.lock:
            changes, self._written, self._changed = (self._written, self._changed), {}, {}
            return changes

    def dump(self) -> Iterator[tuple[str, bytes]]:
        """Yield all slots and rows. No write comes in between, which an older row could undo."""
        with self.lock:
            yield from self.rows.items()

    def _due(self, slot: str) -> int:
        _, deadline, keep, _, _, _ = HEAD.unpack_from(self.rows[slot])
        return int(deadline if slot in self.shown else keep + self.skew_ms)

    @property
    def due_ms(self) -> float:
        """Return the wall time at which :meth:`collect` is next due, or infinity."""
        return self._timers[0][0] if self._timers else math.inf

    def collect(self, now_ms: float) -> None:
        """Expire or drop up to ``EXPIRED_MAX`` rows."""
        with self.lock:
            if now_ms < self._hidden_ms:
                self._show_again(now_ms)
            for _ in range(EXPIRED_MAX):
                if self.due_ms > now_ms:
                    break
                _, slot = heappop(self._timers)
                if slot not in self.rows or self._due(slot) > now_ms:
                    continue
                if slot in self.shown:
                    self._account(slot, None, 0, 0)
                    heappush(self._timers, (self._due(slot), slot))
                else:
                    row = self.rows.pop(slot)
                    del self._bucket(slot)[slot]
                    self._account(slot, None, -1, -len(row))
                    self.dropped(slot, row)

    def _show_again(self, now_ms: float) -> None:
        """Tell watchers of the keys that can be read again, because the clock was set back."""
        self._hidden_ms = int(now_ms)
        for slot, row in self.rows.items():
            if slot not in self.shown and value_of(row, now_ms) is not None:
                self._account(slot, row, 0, 0)
                heappush(self._timers, (self._due(slot), slot))

    def sums(self, cut_ms: int) -> list[int]:
        """Return each bucket's digest, without the rows whose keeping ends before ``cut_ms``."""
        counts = (cut_ms << 64).__le__
        sums = [0] * BUCKETS
        with self.lock:
            for at, terms in self._terms.items():
                sums[at] = sum(filter(counts, terms.values())) & SUM_MASK
        return sums

    def differing(self, sums: Sequence[int], cut_ms: int) -> Iterator[bytes]:
        """Yield the rows of the buckets that differ from a peer's ``sums``.

        A key never changes its bucket, so it is not missed if it is written in the meantime.
        """
        least = cut_ms << 64
        for at, own in enumerate(self.sums(cut_ms)):
            if own != sums[at]:
                with self.lock:
                    rows = [self.rows[it] for it, term in self._terms[at].items() if term >= least]
                yield from rows
