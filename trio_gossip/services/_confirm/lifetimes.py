"""The lifetimes of the unsettled expiring keys, which a wrong clock may have used up.

A peer whose clock is ahead by more than a key's ttl acknowledges the key, but can never read it.
So a confirmation compares each peer's lead with the ttls of the writes that it covers.

A key is *short-lived* if its ttl is at most the skew that clocks are allowed, as that of a rate
limit is. Even clocks that count as right can hide it. It is checked only if the call covers no
other write, so that it stops no revocation.
"""

from __future__ import annotations

from typing import NamedTuple


class Lifetime(NamedTuple):
    """The life of the value that one local write has set.

    Attributes:
        ttl_ms: The time from the write to the deadline.
        deadline_ms: The wall time at which the value expires.
    """

    number: int
    ttl_ms: int
    deadline_ms: int

    def is_hidden(self, now_ms: float, lead_ms: float) -> bool:
        """Return whether the value is live here, and was never so on a clock with this lead."""
        # An old key that merely ends a little early there has been readable, and is no fault.
        return self.ttl_ms <= lead_ms and now_ms < self.deadline_ms <= now_ms + lead_ms


class Lifetimes:
    """The shortest lifetimes among the unsettled writes.

    A program may never confirm, so the writes cannot all be kept. Of the ttls between two powers
    of two, the shortest stands for the others until it has expired.

    Args:
        skew_ms: Milliseconds by which two clocks may differ.

    Attributes:
        settled: The number of the latest settled write.
    """

    def __init__(self, skew_ms: int) -> None:
        self._skew_ms = skew_ms
        self.settled = 0
        self._short_lived: dict[int, Lifetime] = {}
        self._long_lived: dict[int, Lifetime] = {}
        self._last_lasting = 0
        """The number of the latest write that is not short-lived, which may be a deletion."""

    def record(self, number: int, now_ms: float, deadline_ms: int) -> None:
        """Record a local write. A deletion has a deadline of 0."""
        if not deadline_ms:
            self._last_lasting = number
            return
        ttl_ms = deadline_ms - round(now_ms)
        shortest = self._short_lived
        if ttl_ms > self._skew_ms:
            shortest = self._long_lived
            self._last_lasting = number

        magnitude = ttl_ms.bit_length()
        held = shortest.get(magnitude)
        if held is not None and held.ttl_ms < ttl_ms:
            is_pending = held.number > self.settled and now_ms < held.deadline_ms
            if is_pending:
                return
        shortest[magnitude] = Lifetime(number, ttl_ms, deadline_ms)

    def settle(self, number: int) -> None:
        """Record that the writes up to this one are confirmed."""
        self.settled = number

    def to_check(self, *, has_state_writes: bool) -> list[Lifetime]:
        """Return the lifetimes that a call must check, which may cover writes to the state too."""
        has_lasting_writes = has_state_writes or self._last_lasting > self.settled
        shortest = self._long_lived if has_lasting_writes else self._short_lived
        # Copied, because another thread may write meanwhile.
        return [each for each in list(shortest.values()) if each.number > self.settled]
