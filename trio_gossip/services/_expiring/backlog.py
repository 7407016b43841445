"""The writes that wait because the link to a peer is busy, and whether that is an overload.

A key waits at most once, and keeps its place when it is written again. Its row is read only when
its turn has come. So no key waits for more than one copy of the others, however fast they change.

A comparison that runs meanwhile finds the same rows missing at the peer. Whichever of the two comes
to a row first sends it, and the other leaves it out.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final

from trio_gossip.services._expiring.rows import keep_ms_of, slot_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from trio_gossip.services._expiring.replica import ExpiringReplica

OVERLOAD_SECONDS: Final = 30.0
"""Seconds after which a peer that has not caught up with the writes to expiring maps counts as
overloaded, if those still outrun its link. The writer then reports the trouble ``overloaded``.
"""


class Backlog:
    """The slots whose latest writes have yet to be queued for one peer, longest waiting first."""

    def __init__(self, replica: ExpiringReplica) -> None:
        self._replica = replica
        self._waiting: OrderedDict[str, int] = OrderedDict()
        """For each slot, the latest mark from before its first unsent write."""
        self._taken: set[str] | None = None
        """The slots that have been sent since the running comparison began, if one runs."""

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, slots: Iterable[str], latest_mark: int) -> None:
        """Record that some slots have been written after a mark."""
        for slot in slots:
            if slot in self._waiting:
                self._replica.bump("expiring_write_superseded")
            else:
                self._waiting[slot] = latest_mark

        # New keys with a short ttl may come and go faster than the link carries them.
        rows = self._replica.rows
        if len(self._waiting) > 2 * len(rows):
            dropped = [slot for slot in self._waiting if slot not in rows]
            for slot in dropped:
                del self._waiting[slot]

    def take_rows(self, now_ms: float) -> Iterator[bytes]:
        """Yield the newest row of each slot. A slot is removed only when its row is requested."""
        while self._waiting:
            slot, _mark = self._waiting.popitem(last=False)
            row = self._replica.rows.get(slot)
            # A row that need not be kept has outlived all older ones, so the peer needs none.
            if row is None or keep_ms_of(row) < now_ms:
                continue
            if self._taken is not None:
                self._taken.add(slot)
            yield row

    def share(self, rows: Iterable[bytes], relieved: Callable[[int], None]) -> Iterator[bytes]:
        """Return the rows of a comparison that begins now, without those that this backlog sends.

        Args:
            rows: The rows that the peer may lack.
            relieved: Called with the size of each waiting row that the comparison sends instead.
        """
        taken: set[str] = set()
        self._taken = taken

        def remaining() -> Iterator[bytes]:
            for row in rows:
                slot = slot_of(row)
                if slot in taken:
                    continue
                # The comparison reads a whole bucket ahead, so its row may be outdated by now.
                if slot in self._waiting and self._replica.rows.get(slot) is row:
                    del self._waiting[slot]
                    relieved(len(row))
                yield row
            self._taken = None

        return remaining()

    def cleared_mark(self, latest_mark: int) -> int:
        """Return the highest mark that no waiting write precedes."""
        return next(iter(self._waiting.values()), latest_mark)


class Lag:
    """How far the writes have outrun a link, from the first that had to wait until it catches up.

    A bulk load may keep a link busy for minutes, but its lead only shrinks. In an overload, the
    lead still grows after ``OVERLOAD_SECONDS``.

    Args:
        now: The time at which the first write had to wait.

    Attributes:
        is_overload: Whether the lead has grown that late.
    """

    def __init__(self, now: float) -> None:
        self.is_overload = False
        self._grace_until = now + OVERLOAD_SECONDS
        self._lead_bytes = 0
        self._tolerated_bytes = 0
        """The longest lead within the first ``OVERLOAD_SECONDS``."""

    def record_written(self, size: int, now: float) -> None:
        self._lead_bytes += size
        if now < self._grace_until:
            self._tolerated_bytes = max(self._tolerated_bytes, self._lead_bytes)

    def record_sent(self, size: int) -> None:
        """Record that the link has taken some of the waiting writes."""
        self._lead_bytes -= size
        # The lead is judged only here. While a large row crosses, any small write lengthens it.
        if self._lead_bytes > self._tolerated_bytes:
            self.is_overload = True
