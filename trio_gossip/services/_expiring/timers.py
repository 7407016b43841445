"""The timers of expiring keys: one for each slot, which a renewal leaves as it is."""

from __future__ import annotations

import math
from heapq import heapify, heappop, heappush


class SlotTimers:
    """For each slot, a wall time that is no later than its row's next stage.

    A timer is never postponed. It fires early instead, and its owner then sets it again. So a key
    that is renewed many times within its ttl costs one step, and the heap does not grow.
    """

    def __init__(self) -> None:
        self._due_by_slot: dict[str, int] = {}
        self._heap: list[tuple[int, str]] = []
        """The timers, and the former entries of those that were brought forward."""

    def __len__(self) -> int:
        return len(self._heap)

    @property
    def due_ms(self) -> float:
        """Return the time of the first entry, or infinity. This needs no lock."""
        if not self._heap:
            return math.inf
        due_ms, _slot = self._heap[0]
        return due_ms

    def fire_by(self, slot: str, due_ms: int) -> None:
        """Make a slot's timer fire at ``due_ms``, unless it fires sooner."""
        if self._due_by_slot.get(slot, math.inf) <= due_ms:
            return
        heappush(self._heap, (due_ms, slot))
        self._due_by_slot[slot] = due_ms  # last, so that Ctrl-C leaves no timer without an entry
        # Only keys whose life is shortened again and again get here. The numbers are tuning: the
        # factor spreads the cost over as many writes as there are rows, and 64 spares small maps.
        if len(self._heap) > 2 * len(self._due_by_slot) + 64:
            self._drop_former_entries()

    def pop(self) -> str | None:
        """Remove the first entry. Return its slot, or None if that timer was brought forward."""
        due_ms, slot = heappop(self._heap)
        if self._due_by_slot.get(slot) != due_ms:
            return None
        del self._due_by_slot[slot]
        return slot

    def _drop_former_entries(self) -> None:
        heap = [(due_ms, slot) for slot, due_ms in self._due_by_slot.items()]
        heapify(heap)
        self._heap = heap  # last, because due_ms reads the heap without the lock
