"""A member's copy of the records of all jobs, with a limit on those that no member offers."""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import TYPE_CHECKING, Final

from trio_gossip.services._jobs.record import NO_RECORD, Record, merge

if TYPE_CHECKING:
    from collections.abc import Callable

SPARE_RECORDS_MAX: Final = 4096
"""Maximum number of records of jobs that no member offers. The limit applies separately to finished
or forgotten jobs, to periodic jobs and to all others. Beyond it the oldest record is dropped
(``job_forgotten``), and its job counts as new if it is offered again.
"""

_Entry = tuple[int, bytes]


class Records:
    """The records of all known jobs, by name.

    All members drop the same records, the oldest by serial. So a dropped record that arrives again
    is dropped again, and displaces no other.

    Args:
        is_offered: Returns whether any member has the job.

    Attributes:
        on_change: Called with each record that has changed.
        on_drop: Called with each record that is dropped.
    """

    def __init__(self, is_offered: Callable[[bytes], bool]) -> None:
        self.held: dict[bytes, Record] = {}
        self.on_change: list[Callable[[bytes, Record], None]] = []
        self.on_drop: list[Callable[[bytes, Record], None]] = []
        self._is_offered = is_offered
        self._pools: tuple[list[_Entry], ...] = ([], [], [])
        self._spare: dict[bytes, tuple[list[_Entry], _Entry]] = {}

    def __getitem__(self, name: bytes) -> Record:
        return self.held.get(name, NO_RECORD)

    def has_history(self) -> bool:
        """Return whether any once-only job has finished. Even an empty cluster has schedules."""
        return any(each.is_done for each in self.held.values())

    def merge(self, name: bytes, record: Record) -> Record:
        """Merge a copy into a job's record, and return the result."""
        before = self[name]
        merged = merge(before, record)
        if merged != before:
            self.held[name] = merged
            for listener in self.on_change:
                listener(name, merged)
            self.review(name)
        return merged

    def forget(self, name: bytes) -> None:
        """Drop a job's record."""
        self.held.pop(name, None)
        self.review(name)

    def review(self, name: bytes) -> None:
        """Apply the limit to a job whose record or offers have changed."""
        if name in self._spare:
            pool, entry = self._spare.pop(name)
            del pool[bisect_left(pool, entry)]
        if name in self.held and not self._is_offered(name):
            record = self.held[name]
            pool = self._pools[
                2 if record.is_done or record.forgotten else 1 if record.mark.serial else 0
            ]
            insort(pool, entry := (record.newest, name))
            self._spare[name] = pool, entry
            if len(pool) > SPARE_RECORDS_MAX:
                _, oldest = pool.pop(0)
                del self._spare[oldest]
                dropped = self.held.pop(oldest)
                for listener in self.on_drop:
                    listener(oldest, dropped)
