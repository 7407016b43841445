"""Round-trip time estimation, and the adaptive probe timeouts that are derived from it."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config

WINDOW: Final = 64
"""Number of recent round-trip samples that are kept across all members."""

FACTOR: Final = 4.0
"""Ratio of the timeout to the typical round-trip time. A ping is repeated at half the timeout, and
an ack that is only slightly late should not trigger that repeat.
"""

PEERS_MAX: Final = 4096
"""Maximum number of members with their own round-trip estimate. Beyond it, the least recently
measured member is forgotten.
"""

QUICK_MIN: Final = 0.03
"""Minimum timeout of a fast probe, in seconds. A live process responds sooner, even if busy."""

RTO_FACTOR_MAX: Final = 4.0
"""Upper limit, as a multiple of ``rto_ceil``, on a timeout that poor local health has extended."""


class RoundTrips:
    """Round-trip estimates and adaptive timeouts.

    A member's timeout follows its own samples, because a cluster may have both near and distant
    members. A member without samples gets a timeout based on the samples of all others. The
    smoothing is TCP's (Jacobson 1988; RFC 6298).
    """

    __slots__ = ("_ceil", "_floor", "_peers", "_sorted", "_window")

    def __init__(self, config: Config) -> None:
        self._floor = config.rto_floor
        # memberlist's detector ignores rto_ceil, and waits for an ack until its next probe.
        self._ceil = config.probe_interval if config.detector == "memberlist" else config.rto_ceil
        self._window: deque[float] = deque()
        self._sorted: list[float] = []
        """The samples of the window, in ascending order."""
        self._peers: dict[str, tuple[float, float]] = {}

    def record(self, name: str, seconds: float, *, is_late: bool = False) -> None:
        """Record that a member acked after ``seconds``; ``is_late`` means after the timeout.

        If the ping was repeated, the ack may belong to a later copy and the sample is too long.
        That is harmless, and discarding such samples would leave a distant member unmeasured: among
        near members, it would be late every time. A member that delays its acks on purpose gains at
        most ``rto_ceil``, and late samples do not affect the timeouts of other members.
        """
        seconds = min(seconds, self._ceil)
        if not is_late:
            self._window.append(seconds)
            insort(self._sorted, seconds)
            if len(self._window) > WINDOW:
                del self._sorted[bisect_left(self._sorted, self._window.popleft())]
        known = self._peers.pop(name, None)
        if known is None:
            smooth = seconds
            spread = seconds / 2
            if len(self._peers) >= PEERS_MAX:
                del self._peers[next(iter(self._peers))]
        else:
            smooth, spread = known
            spread += (abs(seconds - smooth) - spread) / 4
            smooth += (seconds - smooth) / 8
        self._peers[name] = (smooth, spread)

    def replace(self, name: str, seconds: float) -> None:
        """Restart a member's estimate from one sample, because its path has changed."""
        self.forget(name)
        self.record(name, seconds, is_late=True)

    def usual(self, name: str) -> float | None:
        """Return a member's smoothed round-trip time in seconds, or None if it is unknown."""
        known = self._peers.get(name)
        return None if known is None else known[0]

    def forget(self, name: str) -> None:
        """Discard a member's estimate, as when it is reaped."""
        self._peers.pop(name, None)

    def quick(self, name: str) -> float:
        """Return the timeout of a fast probe, used when a member's host reports that it is gone."""
        known = self._peers.get(name)
        usual = self._ceil / FACTOR if known is None else sum(known)
        return min(max(FACTOR * usual, QUICK_MIN), self._ceil)

    def timeout(self, name: str, health: int) -> float:
        """Return the seconds to wait for a member's ack, given the local ``health`` score."""
        known = self._peers.get(name)
        if known is not None:
            smooth, spread = known
            usual = max(smooth, (smooth + 4 * spread) / 2)
        elif self._sorted:
            usual = self._sorted[int(0.95 * (len(self._sorted) - 1))]
        else:
            usual = self._ceil / FACTOR
        base = min(max(FACTOR * usual, self._floor), self._ceil)
        return min(base * (1 + health), RTO_FACTOR_MAX * self._ceil)
