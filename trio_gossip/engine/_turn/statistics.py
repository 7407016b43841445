"""What an engine counts, so that nothing is lost silently, and what it tells of itself."""

from __future__ import annotations

from collections.abc import Mapping

import attrs

from trio_gossip._util.exports import exported_from
from trio_gossip._util.histogram import Histogram


@exported_from("trio_gossip.engine")
@attrs.frozen
class EngineStatistics:
    """A snapshot; counts are since the start.

    Attributes:
        counters: events by name, among them every reason for which input was dropped.
        active: alive and suspect members, this one included.
        members: all rows of the table, also failed and left ones.
        health_score: 0 is healthy.
        isolated: whether nobody answers this node any more, neither members nor helpers.
        membership_queue, user_queue: messages waiting to be gossiped.
        exchanges: open streams on which something is going on.
        questions: pings and requests without an answer so far.
        timers: deadlines that are set.
        next_deadline_reason: what the engine wakes for next; empty when idle.
        stalls, stalled_seconds, lateness_max: wake-ups that came too late.
        lifelines: idle streams by which neighbours notice each other's end, in both directions.
        reached: how others reach this member: "yes", "by datagrams only", "by streams only", "no"
            or "unknown".
        reach_trouble: what keeps others from reaching it, and what to do; empty while nothing does.
        round_trips: how long members took to answer our probes.
    """

    counters: Mapping[str, int]
    active: int
    members: int
    health_score: int
    isolated: bool
    membership_queue: int
    user_queue: int
    exchanges: int
    questions: int
    timers: int
    next_deadline_reason: str
    stalls: int
    stalled_seconds: float
    lateness_max: float
    lifelines: int = 0
    reached: str = "unknown"
    reach_trouble: str = ""
    round_trips: Histogram = Histogram()


class Counters(dict[str, int]):
    """Counts by reason. The names come from this package's code, never from the network."""

    def increment(self, name: str, by: int = 1) -> None:
        """Add to a counter; it exists from its first count."""
        self[name] = self.get(name, 0) + by
