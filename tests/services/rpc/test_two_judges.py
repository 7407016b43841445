"""The judges of a connection and of a member together, on a modelled queue with many callers."""

import heapq
import random
from collections import Counter
from typing import NamedTuple

import pytest

from tests.services.rpc.ends import Handlers, Server
from trio_gossip.services._rpc.lateness import Stamp, Verdict

CAPACITY = 50
"""Calls a second that the member can answer."""

SECONDS = 10
TIMEOUT = 1


@pytest.mark.parametrize(
    ("share_on_link", "is_draining", "verdict"),
    [(0, False, Verdict.SHED), (1, False, None), (0, True, None)],
)
def test_connections_share_only_a_backlog_within_the_member(share_on_link, is_draining, verdict):
    slots = Handlers()
    slots.set_closed(is_draining)
    for sent_at, now in [(-6, -1), (-1, 6), (-0.9, 7.2), (-0.5, 7.6), (0, 8.1)]:
        arrived_at = sent_at + share_on_link * (now - sent_at)
        Server(slots).judge(Stamp(sent_at, sent_at + 8), arrived_at, now)
    assert Server(slots).judge(Stamp(2, 10), arrived_at=2, now=8.1) is verdict


class Call(NamedTuple):
    arrived_at: float
    sent_at: float
    deadline: float
    caller: int


class Crowd:
    """A member that reads each request at once, and starts the handlers in that order."""

    def __init__(self, seed):
        self._rng = random.Random(seed)
        self._slots = Handlers()
        self._connections = []
        self._queue = []
        self.made = Counter()
        self.in_time = Counter()
        self.shed = Counter()
        self.is_proven = False

    def add_caller(self, rate, link_delay=lambda sent_at: 0):
        caller = len(self._connections)
        self._connections.append(Server(self._slots))
        sent_at = self._rng.expovariate(rate)
        while sent_at < SECONDS:
            arrived_at = sent_at + link_delay(sent_at)
            heapq.heappush(self._queue, Call(arrived_at, sent_at, sent_at + TIMEOUT, caller))
            self.made[caller] += 1
            sent_at += self._rng.expovariate(rate)
        return caller

    def run(self, pause=0):
        """Serve all calls. The handlers do not run for ``pause`` seconds from the time 3."""
        now = 0.0
        while self._queue:
            call = heapq.heappop(self._queue)
            now = max(now, call.arrived_at)
            if now >= 3:
                now = max(now, 3 + pause)
            connection = self._connections[call.caller]
            stamp = Stamp(call.sent_at, call.deadline)
            verdict = connection.judge(stamp, call.arrived_at, now)
            if verdict is None:
                now += 1 / CAPACITY
                self.in_time[call.caller] += now < call.deadline
            elif verdict is Verdict.SHED:
                self.shed[call.caller] += 1
                self.is_proven |= connection.lateness.proves_overload(stamp, now)
                heapq.heappush(self._queue, call._replace(arrived_at=now, sent_at=now))


@pytest.mark.history(20, quick=1)
@pytest.mark.parametrize("callers", [1, 16, 64])
def test_a_surge_keeps_its_goodput_and_is_proven_however_many_callers_make_it(gossip_seed, callers):
    crowd = Crowd(gossip_seed)
    for _ in range(callers):
        crowd.add_caller(5 * CAPACITY / callers)
    crowd.run()
    assert crowd.in_time.total() > 0.75 * CAPACITY * SECONDS
    assert crowd.is_proven


@pytest.mark.history(20, quick=1)
@pytest.mark.parametrize("pause", [0, 3])
def test_nothing_is_shed_below_the_capacity_even_after_a_pause(gossip_seed, pause):
    crowd = Crowd(gossip_seed)
    for _ in range(16):
        crowd.add_caller(0.6 * CAPACITY / 16)
    crowd.run(pause)
    assert not crowd.shed
    assert (crowd.in_time == crowd.made) == (pause == 0)


@pytest.mark.history(20, quick=1)
def test_a_full_link_costs_no_other_caller_a_call(gossip_seed):
    crowd = Crowd(gossip_seed)
    behind_link = crowd.add_caller(0.5 * CAPACITY, link_delay=lambda sent_at: sent_at / 5)
    other = crowd.add_caller(0.2 * CAPACITY)
    crowd.run()
    assert crowd.in_time[behind_link] < 0.7 * crowd.made[behind_link]
    assert crowd.in_time[other] == crowd.made[other]
    assert not crowd.shed[other]
