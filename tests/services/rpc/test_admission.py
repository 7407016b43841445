"""The adaptive limit, against a model of a server with one core."""

import math
import random
from collections import Counter
from dataclasses import dataclass

import pytest

from trio_gossip.services._rpc.admission import RELEASE_SECONDS, Admission, AdmissionState
from trio_gossip.services._rpc.lateness import Stamp

TICK = 0.02


@dataclass(eq=False)
class Call:
    label: str
    level: int
    stamp: Stamp
    computes_from: float
    cost: float
    has_timed_out: bool = False


class Server:
    """Threads that wait and then share the core, and that go on after their callers give up."""

    def __init__(self, *, has_crowded_neighbours=False):
        self.now = 1000.0
        self.surges = 0
        self.outcomes = Counter()
        self.admission = Admission(self._is_crowded, self._on_surge)
        self._has_crowded_neighbours = has_crowded_neighbours
        self._calls = []
        self._random = random.Random(1)

    def _on_surge(self):
        self.surges += 1

    def _computing(self):
        return [call for call in self._calls if call.cost > 0 and call.computes_from <= self.now]

    def _is_crowded(self):
        return self._has_crowded_neighbours or len(self._computing()) > 2

    def ask(self, label, *, cost=0.0, wait=0.0, timeout=1.0):
        stamp = Stamp(self.now, self.now + timeout)
        level = len(self._calls) + 1
        if self.admission.admits(level, stamp):
            self._calls.append(Call(label, level, stamp, self.now + wait, cost))
        else:
            self.outcomes[label, "busy"] += 1

    def offer(self, label, rate, seconds, **call):
        end = self.now + seconds
        due = self.now
        while self.now < end:
            while rate and due <= self.now:
                self.ask(label, **call)
                due += self._random.expovariate(rate)
            self._tick()

    def rest(self, seconds):
        self.offer("", 0, seconds)

    def _tick(self):
        computing = sorted(self._computing(), key=lambda call: call.cost)
        left = TICK
        for done, call in enumerate(computing):
            used = min(call.cost, left / (len(computing) - done))
            call.cost -= used
            left -= used
        self.now += TICK
        for call in list(self._calls):
            if not call.has_timed_out and self.now > call.stamp.deadline:
                call.has_timed_out = True
                self.outcomes[call.label, "timed out"] += 1
                self.admission.on_timeout(call.level, call.stamp, self.now)
            if call.cost <= 0 and call.computes_from <= self.now:
                self._calls.remove(call)
                if not call.has_timed_out:
                    self.outcomes[call.label, "answered"] += 1
                    self.admission.on_answer(call.level, self.now - call.stamp.sent_at, self.now)

    @property
    def refused(self):
        return sum(count for (_, outcome), count in self.outcomes.items() if outcome == "busy")


def in_surge(**call):
    """Return a server that has had five times its capacity of ten calls a second for a while."""
    server = Server()
    server.offer("before", 5, 4, cost=0.1, **call)
    server.offer("early", 50, 28, cost=0.1, **call)
    return server


@pytest.mark.parametrize(("wait", "timeout"), [(0, 2), (0.2, 2), (1, 3)])
def test_a_surge_costs_only_its_surplus(wait, timeout):
    server = in_surge(wait=wait, timeout=timeout)
    server.offer("steady", 50, 10, cost=0.1, wait=wait, timeout=timeout)
    assert server.outcomes["steady", "answered"] >= 70
    assert server.outcomes["steady", "timed out"] == 0
    assert server.surges == 1


def test_a_more_patient_call_is_admitted_in_a_surge():
    server = in_surge(timeout=2)
    for _ in range(50):
        server.ask("patient", cost=0.1, timeout=20)
        server.ask("impatient", cost=0.1, timeout=2)
    assert server.outcomes["patient", "busy"] == 0
    assert server.outcomes["impatient", "busy"] > 40


def test_all_slots_return_after_a_surge():
    server = in_surge(timeout=2)
    server.rest(RELEASE_SECONDS + TICK)
    for _ in range(200):
        server.ask("burst", wait=0.3, timeout=2)
    assert server.outcomes["burst", "busy"] == 0
    assert server.admission.state is AdmissionState.CALM


def test_slow_calls_that_only_wait_outgrow_the_limit_of_a_surge():
    server = in_surge(timeout=2)
    server.offer("outgrowing", 20, 15, wait=1, timeout=2)
    server.offer("afterwards", 20, 3, wait=1, timeout=2)
    assert server.outcomes["afterwards", "busy"] == 0


def test_a_brief_backlog_of_calls_that_wait_and_then_compute_clears_by_itself():
    server = Server()
    server.offer("usual", 7, 5, cost=0.1, wait=1, timeout=2)
    server.offer("more", 16, 3, cost=0.1, wait=1, timeout=2)
    server.offer("usual", 5, 10, cost=0.1, wait=1, timeout=2)
    assert server.outcomes["more", "timed out"] > 4
    assert server.refused == 0


@pytest.mark.parametrize("answered_share", [0, 0.2])
def test_long_polls_are_no_surge_whatever_computes_beside_them(answered_share):
    server = Server(has_crowded_neighbours=True)
    server.offer("first", 1, 0.5, wait=0.1)
    server.offer("polls", 20, 1, wait=1.1)
    for number in range(100):
        server.ask("polls", wait=0.3 if number % 10 < 10 * answered_share else 1.1)
        server.rest(0.05)
    assert server.outcomes["polls", "timed out"] > 70
    assert server.refused == 0


def test_a_rare_call_that_hangs_is_no_surge():
    server = Server(has_crowded_neighbours=True)
    for _ in range(10):
        server.ask("hanging", wait=10)
        server.offer("healthy", 40, 0.5, wait=0.03)
    assert server.refused == 0


def test_a_database_that_hangs_is_no_surge():
    server = Server()
    server.offer("before", 40, 2, wait=0.05)
    server.offer("hanging", 40, 3, wait=3)
    server.offer("afterwards", 40, 1, wait=0.5)
    assert server.refused == 0


def test_a_limit_that_does_not_help_is_lifted_and_not_tried_again():
    server = Server(has_crowded_neighbours=True)
    server.offer("before", 40, 2, wait=0.05)
    server.offer("hanging", 40, 8, wait=1.1)
    assert server.surges == 1
    server.offer("still hanging", 40, 4, wait=1.1)
    assert server.outcomes["still hanging", "busy"] == 0
    assert server.admission.limit == math.inf


def test_the_usual_speed_follows_a_handler_that_has_become_slower():
    server = Server(has_crowded_neighbours=True)
    server.offer("fast", 20, 2, wait=0.05)
    server.rest(60)
    server.offer("slow", 20, 3, wait=0.9)
    server.offer("timing out", 20, 3, wait=1.1)
    assert server.outcomes["timing out", "timed out"] > 20
    assert server.refused == 0


def test_calls_that_wait_for_long_do_not_keep_a_surge_going():
    server = in_surge(timeout=2)
    for _ in range(10):
        server.ask("long", wait=1000, timeout=2000)
    server.offer("ending", 5, 6, cost=0.1, timeout=2)
    server.offer("afterwards", 5, 10, cost=0.1, timeout=2)
    assert server.outcomes["afterwards", "busy"] == 0


def test_a_database_that_stays_slow_does_not_keep_a_surge_going():
    server = Server(has_crowded_neighbours=True)
    server.offer("before", 20, 2, wait=0.05, timeout=2)
    server.offer("hanging", 20, 3, wait=3, timeout=2)
    server.offer("ending", 20, 12, wait=0.5, timeout=2)
    server.offer("afterwards", 20, 5, wait=0.5, timeout=2)
    assert server.surges == 1
    assert server.outcomes["afterwards", "busy"] == 0


def test_a_call_that_was_sent_again_with_little_time_does_not_exempt_the_others():
    admission = Admission(lambda: True, lambda: None)
    admission.on_answer(2, 0.1, 0)
    for sent_at in [1] * 7 + [1.7]:
        admission.on_timeout(50, Stamp(sent_at, 2), 2)
    assert not admission.admits(50, Stamp(2, 3))


def test_a_patient_call_that_times_out_does_not_spoil_a_surge():
    server = in_surge(timeout=2)
    server.ask("patient", wait=6, timeout=5)
    server.offer("steady", 50, 15, cost=0.1, timeout=2)
    assert server.outcomes["steady", "timed out"] == 0
    assert server.admission.limit < 8
