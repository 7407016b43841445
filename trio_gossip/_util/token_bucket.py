"""A token bucket rate limiter that is given the time by its caller."""

from __future__ import annotations

import math
from typing import Final

MOMENT: Final = 1e-6
"""Waits shorter than this many seconds count as zero. Such a deadline can round to the current
time, and a caller that waited for it would spin forever.
"""


class TokenBucket:
    """A token bucket that allows ``rate`` events per second, with bursts of up to ``burst``."""

    __slots__ = ("_burst", "_filled_at", "_rate", "_tokens")

    def __init__(self, rate: float, burst: float) -> None:
        self._rate = rate
        self._burst = burst
        self._tokens = burst
        self._filled_at = -math.inf

    def ready_at(self, now: float, tokens: float = 1.0) -> float:
        """Return the time at which ``tokens`` tokens are available, or ``now`` if they already are.

        ``tokens`` is capped at the burst size.
        """
        if now > self._filled_at:
            gained = (now - self._filled_at) * self._rate
            self._tokens = min(self._burst, self._tokens + gained)
            self._filled_at = now
        wait = (min(tokens, self._burst) - self._tokens) / self._rate
        return now if wait <= MOMENT else now + wait

    def available(self, now: float) -> int:
        """Return the number of whole tokens that are available at ``now``."""
        self.ready_at(now)
        return int(self._tokens + MOMENT * self._rate)

    def try_acquire(self, now: float, tokens: float = 1.0) -> bool:
        """Take ``tokens`` tokens, capped at the burst size, and return whether there were
        enough.
        """
        if self.ready_at(now, tokens) > now:
            return False
        self._tokens -= min(tokens, self._burst)
        return True

    def charge(self, tokens: float) -> None:
        """Take tokens for events that have already happened. A debt delays the next events."""
        self._tokens -= tokens
