"""Lamport clocks, and what was heard in their last ticks."""

from __future__ import annotations

from typing import Final

import attrs

AHEAD_MAX: Final = 2**32
"""Ticks by which a message may be ahead of a clock. One that is further ahead is dropped: taken, it
would make all later ones too old for every member."""

TICKS: Final = 512
"""So many ticks are remembered. What is older was told long ago, and is dropped."""

SEEN_BYTES_MAX: Final = 512 * 1024
"""Bytes of what was heard in these ticks. When there are more, the oldest ticks are forgotten, and
what comes of them is too old."""

ITEM_BYTES: Final = 64
"""What remembering takes beside the bytes themselves."""


class Clock:
    """Counts what happens in a cluster: what came after something has a higher time.

    Attributes:
        time: of what is told next.
    """

    def __init__(self) -> None:
        self.time = 1

    def tick(self) -> int:
        """The time of something that this member tells now."""
        self.time += 1
        return self.time - 1

    def witness(self, time: int) -> bool:
        """Somebody told something at ``time``; False if nobody can have."""
        if time > self.time + AHEAD_MAX:
            return False
        self.time = max(self.time, time + 1)
        return True


@attrs.define
class _Tick:
    time: int
    items: dict[object, None] = attrs.field(factory=dict[object, None])
    size: int = 0


class SeenBuffer:
    """What came in the last ticks of a clock, so that each is told once.

    Attributes:
        oldest: what is older does not count any more.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._ticks: dict[int, _Tick] = {}
        self._size = 0
        self.oldest = 0

    def is_new(self, time: int, item: object, size: int) -> bool:
        """Remember something that came; False if it is known or too old."""
        if time < max(self.oldest, self._clock.time - TICKS):
            return False
        tick = self._ticks.get(time % TICKS)
        if tick is None or tick.time != time:
            self._forget(time % TICKS)
            tick = self._ticks[time % TICKS] = _Tick(time)
        if item in tick.items:
            return False
        tick.items[item] = None
        tick.size += size + ITEM_BYTES
        self._size += size + ITEM_BYTES
        while self._size > SEEN_BYTES_MAX:
            oldest = min(self._ticks.values(), key=lambda each: each.time).time
            self.oldest = oldest + 1
            self._forget(oldest % TICKS)
        return True

    def _forget(self, slot: int) -> None:
        tick = self._ticks.pop(slot, None)
        if tick is not None:
            self._size -= tick.size

    def latest(self) -> list[tuple[int, list[object]]]:
        """What came in the later half of the ticks, by time. Agents may find older ones too
        old, and write a warning for each.
        """
        since = self._clock.time - TICKS // 2
        return [
            (each.time, list(each.items)) for each in self._ticks.values() if each.time >= since
        ]
