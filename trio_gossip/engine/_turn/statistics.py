"""The engine's counters and statistics. Dropped input is always counted by reason."""

from __future__ import annotations

from collections.abc import Mapping

import attrs

from trio_gossip._util.exports import exported_from
from trio_gossip._util.histogram import Histogram


@exported_from("trio_gossip.engine")
@attrs.frozen
class EngineStatistics:
    """A snapshot of an engine's counters and sizes. Counts are totals since the engine started.

    Attributes:
        counters: Event counts by name, including every reason for which input was dropped.
        active: Number of alive and suspect members, including the local member.
        members: Number of entries in the table, including members that have failed or left.
        health_score: The local health score. Zero is healthy.
        isolated: Whether no probe target or intermediary responds to this member.
        membership_queue: Number of membership updates waiting to be gossiped.
        user_queue: Number of application broadcasts waiting to be gossiped.
        exchanges: Number of open streams, not counting lifelines.
        questions: Number of pings, indirect pings and leave messages that await an ack.
        timers: Number of timers that are set.
        next_deadline_reason: The kind of the next timer, or an empty string when idle.
        stalls: Number of stalls of this process.
        stalled_seconds: Total length of those stalls.
        lateness_max: Greatest lateness of a turn, in seconds.
        lifelines: Number of lifelines, inbound and outbound. A lifeline is an idle stream whose
            closing shows that a neighbour's process has ended.
        reached: How other members can reach this member: "yes", "by datagrams only", "by streams
            only", "no" or "unknown".
        reach_trouble: A description of what keeps other members from reaching this member and how
            to fix it, or an empty string.
        round_trips: Histogram of the round-trip times of this member's probes.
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
    """Event counts by name. Names come from this package's code, never from the network."""

    def increment(self, name: str, by: int = 1) -> None:
        """Add ``by`` to a counter, creating the counter on first use."""
        self[name] = self.get(name, 0) + by
