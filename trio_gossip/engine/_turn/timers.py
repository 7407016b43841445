"""Keyed timers in a binary heap with lazy deletion."""

from __future__ import annotations

import heapq
import math
from typing import Final, TypeAlias

Key: TypeAlias = tuple[str, int | str]
"""A timer's kind, and the probe, member or exchange that it belongs to."""

_SLACK: Final = 64
"""Number of entries by which the heap may exceed twice the live timers before it is rebuilt."""


class Timers:
    """A set of timers with at most one deadline per key. Ties fire in the order they were set.

    The heap holds plain tuples, because ``attrs(order=True)`` objects cost forty times as much to
    compare. Cancelling a timer only removes its key from a dictionary. A heap entry that is not its
    key's current entry is stale, and is dropped when it reaches the top, so the top entry is always
    live.

    Attributes:
        earliest: The next deadline, or ``math.inf`` if no timer is set. It is cached because each
            turn reads it twice.
        mark: Serial number of the most recently set timer; see :meth:`pop_due`.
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
        entry = (at, self.mark, key)
        self._live[key] = entry
        heapq.heappush(self._heap, entry)
        if len(self._heap) > 2 * len(self._live) + _SLACK:
            self._heap = list(self._live.values())
            heapq.heapify(self._heap)
        self._surface()

    def cancel(self, key: Key) -> None:
        """Cancel the timer of ``key``, if it is set."""
        if self._live.pop(key, None) is not None:
            self._surface()

    def deadline(self, key: Key) -> float:
        """Return the deadline of ``key``, or ``math.inf`` if it is not set."""
        found = self._live.get(key)
        return math.inf if found is None else found[0]

    @property
    def first(self) -> Key | None:
        """Return the key of the next timer, or None if no timer is set."""
        return self._heap[0][2] if self._heap else None

    def pop_due(self, now: float, mark: int) -> Key | None:
        """Remove and return the earliest key if it is due and was set by ``mark``; else None.

        A timer that a handler sets for the current time thus waits for the next turn, which lets
        the driver yield between slices of a long task.
        """
        if self.earliest > now or self._heap[0][1] > mark:
            return None
        key = heapq.heappop(self._heap)[2]
        del self._live[key]
        self._surface()
        return key

    def _surface(self) -> None:
        """Drop stale entries from the top of the heap, and update ``earliest``."""
        heap = self._heap
        while heap and self._live.get(heap[0][2]) is not heap[0]:
            heapq.heappop(heap)
        self.earliest = heap[0][0] if heap else math.inf
