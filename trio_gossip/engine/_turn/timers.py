"""Named deadlines in one heap."""

from __future__ import annotations

import heapq
import math
from typing import Final, TypeAlias

Key: TypeAlias = tuple[str, int | str]
"""What a timer is for, and for which probe, member or exchange."""

_SLACK: Final = 64
"""Cancelled entries that the heap may hold beyond twice the live ones."""


class Timers:
    """At most one deadline for each key; fires in order of time, then of setting.

    A heap of plain tuples: ``attrs(order=True)`` objects cost forty times as much to compare.
    Cancelling only forgets the key; an entry of the heap that is not the very one that its key has
    is dead, and dropped when it surfaces. So the first entry is always a live one.

    Attributes:
        earliest: the next deadline; ``math.inf`` when nothing is set. Each turn reads it twice.
        mark: stands for all deadlines that were set until now; see :meth:`pop_due`.
    """

    __slots__ = ("_heap", "_live", "earliest", "mark")

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Key]] = []
        self._live: dict[Key, tuple[float, int, Key]] = {}
        self.earliest = math.inf
        self.mark = 0

    def __len__(self) -> int:
        return len(self._live)

    def __contains__(self, key: Key) -> bool:
        return key in self._live

    def set(self, key: Key, at: float) -> None:
        """Set or move the deadline of ``key``."""
        self.mark += 1
        entry = self._live[key] = (at, self.mark, key)
        heapq.heappush(self._heap, entry)
        if len(self._heap) > 2 * len(self._live) + _SLACK:
            self._heap = list(self._live.values())
            heapq.heapify(self._heap)
        self._surface()

    def cancel(self, key: Key) -> None:
        """Forget the deadline of ``key``, if there is one."""
        if self._live.pop(key, None) is not None:
            self._surface()

    def deadline(self, key: Key) -> float:
        """When ``key`` fires; ``math.inf`` when it is not set."""
        found = self._live.get(key)
        return math.inf if found is None else found[0]

    @property
    def first(self) -> Key | None:
        """What the next deadline is for; None when nothing is set."""
        return self._heap[0][2] if self._heap else None

    def pop_due(self, now: float, mark: int) -> Key | None:
        """Remove and return the earliest key that is due and was set before ``mark``, or None.

        A deadline that is set at once for the present moment thus waits for the next turn, and
        the driver gets to yield between two slices of long work.
        """
        if self.earliest > now or self._heap[0][1] > mark:
            return None
        key = heapq.heappop(self._heap)[2]
        del self._live[key]
        self._surface()
        return key

    def _surface(self) -> None:
        """Drop dead entries until a live one is first."""
        heap = self._heap
        while heap and self._live.get(heap[0][2]) is not heap[0]:
            heapq.heappop(heap)
        self.earliest = heap[0][0] if heap else math.inf
