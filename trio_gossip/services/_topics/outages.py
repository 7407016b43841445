"""The rule for failing topics: those whose ``invalid`` or ``unreachable`` gaps keep coming.

Unreachable gaps belong to a publisher. They concern every topic, and end when the publisher is read
again, so its feed keeps track of them. Invalid gaps belong to a topic, and end only by staying
away, because a message that fits is not reported.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import attrs

from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from collections.abc import Collection

    from trio_gossip.services._topics.subscriber import Subscriber

FAILING_SECONDS: Final = 30.0
"""Seconds for which a topic's invalid or unreachable gaps must keep coming before it is failing."""

QUIET_SECONDS: Final = 60.0
"""Seconds without an invalid gap after which a topic's earlier ones are forgotten."""

BURST_SECONDS: Final = 10.0
"""Seconds within which a topic's invalid gaps count as one burst. A single message causes a gap in
each subscription.
"""

BURSTS_MIN: Final = 3
"""Number of such bursts that a failing topic must have had."""

INVALID_TOPICS_MAX: Final = 1000
"""Maximum number of topics whose recent invalid gaps a member keeps track of. The gaps of further
topics cannot make them fail, and are counted in ``topic_gap_untracked``.
"""


class FailingTopic(NamedTuple):
    """A topic whose gaps keep coming, with their reason and one member that causes them."""

    topic: str
    reason: Literal["invalid", "unreachable"]
    sender: str


@attrs.define
class _Streak:
    """The invalid gaps of a topic since it was last quiet. ``sender`` began the latest burst."""

    sender: str
    first_at: float
    latest_at: float
    burst_began_at: float
    bursts: int = 1

    def extend(self, sender: str, now: float) -> None:
        self.latest_at = now
        if now - self.burst_began_at >= BURST_SECONDS:
            self.burst_began_at = now
            self.sender = sender
            self.bursts += 1

    @property
    def is_outage(self) -> bool:
        """Return whether the gaps have come both often enough and for long enough."""
        return self.bursts >= BURSTS_MIN and self.latest_at - self.first_at >= FAILING_SECONDS


class TopicOutages:
    """The failing topics of one subscriber."""

    def __init__(self, subscriber: Subscriber) -> None:
        self._subscriber = subscriber
        self._streaks: LRUDict[str, _Streak] = LRUDict()

    def record_invalid(self, topic: str, sender: str, now: float) -> None:
        """Note a message that does not fit its topic's type."""
        self._forget_quiet(now)
        if streak := self._streaks.get(topic):
            streak.extend(sender, now)
        elif len(self._streaks) < INVALID_TOPICS_MAX:
            streak = _Streak(sender, first_at=now, latest_at=now, burst_began_at=now)
        else:
            # If new topics evicted others, no streak would last in an outage of very many topics.
            self._subscriber.increment("topic_gap_untracked", 1)
            return
        self._streaks.put(topic, streak, INVALID_TOPICS_MAX)

    def failing(self, alive: Collection[str], now: float) -> list[FailingTopic]:
        """Return the failing topics that have a subscription, in the order of subscribing.

        ``alive`` has the names of the members that respond to probes.
        """
        self._forget_quiet(now)
        unreachable = self._unreachable_publisher(alive, now)
        found: list[FailingTopic] = []
        for topic in self._subscriber.by_topic:
            streak = self._streaks.get(topic)
            if streak is not None and streak.is_outage:
                found.append(FailingTopic(topic, "invalid", streak.sender))
            elif unreachable is not None:
                found.append(FailingTopic(topic, "unreachable", unreachable))
        return found

    def _unreachable_publisher(self, alive: Collection[str], now: float) -> str | None:
        """Return the name of a member that has long caused unreachable gaps, or None."""
        for name, feed in self._subscriber.feeds.items():
            # A crashed member causes such gaps too, for as long as it is only suspected.
            if name in alive and feed.unreachable_seconds(now) >= FAILING_SECONDS:
                return name
        return None

    def _forget_quiet(self, now: float) -> None:
        """Drop the streaks that have ended. They are the first in the dictionary."""
        while self._streaks:
            topic, streak = next(iter(self._streaks.items()))
            if now - streak.latest_at <= QUIET_SECONDS:
                return
            del self._streaks[topic]
