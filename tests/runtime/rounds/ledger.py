"""What happened in a history of topics and presence, and the check of each promise against it."""

import math
from collections import Counter, defaultdict
from collections.abc import Callable

import attrs
import trio

from trio_gossip import Gap

ROUND = 8.0
"""Seconds of a round, as in a cluster of 400 members."""
AT_ONCE = 0.1
"""Seconds that a change may take while the hints work."""
RECOVERY = 35.0
"""Seconds after a fault for which its members, and all hints, count as disturbed."""


@attrs.define(eq=False)
class Span:
    """The time for which a process subscribes to a topic, is in a room, or watches one."""

    process: "Process"
    key: str
    who: str = ""
    began: float = attrs.Factory(trio.current_time)
    ended: float = math.inf


@attrs.define(eq=False)
class Fault:
    concerns: Callable[[str, str], bool]
    began: float = attrs.Factory(trio.current_time)
    ended: float = math.inf


class Process:
    """One process of a member, and what its application has seen."""

    def __init__(self, cluster):
        self.cluster, self.name = cluster, cluster.local.name
        self.began, self.ended = trio.current_time(), math.inf
        self.messages = cluster.subscribe(gaps=True)
        self.topics, self.seats, self.watches = {}, [], {}
        self.received, self.gaps, self.has_seen = {}, [], set()


class Ledger:
    """The events of a history.

    Attributes:
        strangers: Two members that never admit each other, or none. Their views differ for good.
        checked, failed: The number of checks of each promise, and of those that have failed.
    """

    def __init__(self, strangers):
        self.strangers = strangers
        self.processes, self.faults, self.published, self.seats = [], [], [], []
        self.subscriptions = defaultdict(list)
        self.checked, self.failed = Counter(), Counter()

    def verify(self, promise, holds):
        self.checked[promise] += 1
        if not holds:
            self.failed[promise] += 1

    def _faults_between(self, start, end):
        return [e for e in self.faults if e.began <= end and start <= e.ended + RECOVERY]

    def is_sound(self, one, other, start, end):
        """Return whether no fault concerned either of two members, or their link."""
        faults = self._faults_between(start, end)
        return {one, other} != self.strangers and not any(e.concerns(one, other) for e in faults)

    def is_calm(self, start, end):
        return not (self.strangers or self._faults_between(start, end))

    async def read(self, process):
        async for item in process.messages:
            if isinstance(item, Gap):
                process.gaps.append((trio.current_time(), item))
            else:
                self.verify("at most once", int(item.payload) not in process.received)
                process.received[int(item.payload)] = trio.current_time()

    # -- presence -------------------------------------------------------------------------

    def check_presence(self, process):
        now = trio.current_time()
        is_calm = self.is_calm(now - ROUND, now)
        spans = [span for _, span in (*process.seats, *process.watches.values())]
        followed = {span.key for span in spans if span.began < now - AT_ONCE}
        rooms = {seat.key for seat in self.seats}
        listed = {each.who for room in rooms for each in process.cluster.presence.list(room)}
        names = {each.name for each in self.processes}
        is_sound = {name: self.is_sound(name, process.name, now - ROUND - 1, now) for name in names}
        for seat in self.seats:
            owner = seat.process
            if owner is process or not is_sound[owner.name]:
                continue
            ended = min(seat.ended, owner.ended)
            is_right = (seat.who in listed) == (ended > now)
            age = now - (ended if ended <= now else max(seat.began, process.began))
            if age > ROUND + 1:
                self.verify("presence is right within a round", is_right)
            elif is_calm and age > AT_ONCE and seat.key in followed:
                self.verify("roommates and watchers see it at once while all is calm", is_right)

    # -- topics ---------------------------------------------------------------------------

    def check_topics(self):
        for process in self.processes:
            for at, gap in process.gaps:
                is_explained = not self.is_sound(gap.sender, process.name, at - ROUND, at)
                self.verify("no gap without a fault of the two members", is_explained)
            self._check_order(process)
            for serial, (at, sender, topic) in enumerate(self.published):
                if sender is not process and {sender.name, process.name} != self.strangers:
                    self._check_message(process, serial, at, sender, topic)

    def _check_order(self, process):
        newest = {}
        for serial, arrived in process.received.items():
            sender = self.published[serial][1]
            # A gap releases the messages that wait for a new topic.
            if not any(gap.sender == sender.name and at <= arrived for at, gap in process.gaps):
                self.verify("order across topics", serial > newest.get(sender, -1))
            newest[sender] = serial

    def _check_message(self, process, serial, at, sender, topic):
        spans = [each for each in self.subscriptions[topic] if each.process is process]
        span = next((each for each in spans if each.began <= at < each.ended), None)
        delay = process.received.get(serial, math.inf) - at
        is_sound = self.is_sound(sender.name, process.name, at, at + ROUND + 1)
        if span is None:
            if is_sound and not any(at < each.began < at + AT_ONCE for each in spans):
                self.verify("nothing from outside the subscription", delay == math.inf)
            return
        stays = min(span.ended, process.ended) - at
        if stays == math.inf and sender in process.has_seen:
            # A member that is declared failed, and ends before it returns, causes only one gap.
            since = sender.began if sender.ended < math.inf else math.inf
            is_told = any(
                gap.sender == sender.name
                and (when >= span.began or (gap.reason == "gone" and since < when < at))
                for when, gap in process.gaps
            )
            self.verify("no loss without a gap", delay < math.inf or is_told)
        if is_sound and stays > ROUND + 1:
            self.verify("delivered within a round, whoever else fails", delay <= ROUND + 1)
            if sender.ended < at + ROUND:
                self.verify("a leaving publisher delivers", delay < math.inf)
        if stays > AT_ONCE and self.is_calm(at, at + AT_ONCE):
            self.verify("delivered at once while all is calm", delay <= AT_ONCE)
