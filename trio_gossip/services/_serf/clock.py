"""Serf's Lamport clocks, and the buffer of recent messages that suppresses duplicates."""

from __future__ import annotations

from typing import Final, Generic, TypeVar

import attrs

AHEAD_MAX: Final = 2**32
"""Maximum number of ticks by which a Serf message may be ahead of the local Lamport clock. A
message that is further ahead is dropped, because accepting it would make all later messages look
too old to every member.
"""

TICKS: Final = 512
"""Number of recent ticks whose messages are remembered. An older message is dropped as stale."""

SEEN_BYTES_MAX: Final = 512 * 1024
"""Maximum bytes of Serf messages remembered for duplicate suppression. Beyond this, the oldest
ticks are evicted, and messages from those ticks are dropped as too old.
"""

ITEM_BYTES: Final = 64
"""Bytes charged for each remembered message in addition to its contents."""

Item = TypeVar("Item")
"""What tells a message from others with the same Lamport time."""


class Clock:
    """A Lamport clock: a message has a higher time than every message that caused it.

    Attributes:
        time: The time of the next local message.
    """

    def __init__(self) -> None:
        self.time = 1

    def tick(self) -> int:
        """Return the time for a new local message, and advance the clock."""
        self.time += 1
        return self.time - 1

    def witness(self, time: int) -> bool:
        """Advance the clock past a received ``time``. Return False if that time is implausible."""
        if time > self.time + AHEAD_MAX:
            return False
        self.time = max(self.time, time + 1)
        return True


@attrs.define
class _Tick(Generic[Item]):
    """The messages with one Lamport time, in order of arrival, and the bytes charged for them."""

    time: int
    items: dict[Item, None]
    size: int = 0


class SeenBuffer(Generic[Item]):
    """The messages seen in a clock's recent ticks, so that each is handled only once.

    Attributes:
        oldest: The earliest time that is still accepted.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._ticks: dict[int, _Tick[Item]] = {}
        """A ring of ticks, by their time modulo ``TICKS``."""
        self._size = 0
        self.oldest = 0

    def remember(self, time: int, item: Item, size: int) -> bool:
        """Remember a message, and return whether it is neither a duplicate nor too old."""
        if time < max(self.oldest, self._clock.time - TICKS):
            return False
        slot = time % TICKS
        tick = self._ticks.get(slot)
        if tick is None or tick.time != time:  # a tick from an earlier lap of the ring gives way
            self._forget(slot)
            tick = _Tick[Item](time, {})
            self._ticks[slot] = tick
        if item in tick.items:
            return False
        tick.items[item] = None
        tick.size += size + ITEM_BYTES
        self._size += size + ITEM_BYTES
        while self._size > SEEN_BYTES_MAX:
            oldest = min(kept.time for kept in self._ticks.values())
            self.oldest = oldest + 1  # its duplicates could not be recognised any more
            self._forget(oldest % TICKS)
        return True

    def _forget(self, slot: int) -> None:
        tick = self._ticks.pop(slot, None)
        if tick is not None:
            self._size -= tick.size

    def latest(self) -> list[tuple[int, list[Item]]]:
        """Return the messages in the newer half of the buffer's time window, grouped by time.

        Serf agents may consider older messages too old, and log a warning for each.
        """
        since = self._clock.time - TICKS // 2
        return [
            (tick.time, list(tick.items)) for tick in self._ticks.values() if tick.time >= since
        ]
