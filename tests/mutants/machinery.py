"""Bugs in what all parts rest on: time, timers, one's own health, chance, counters."""

import random

from tests.mutants.catalogue import mutant
from trio_gossip.engine._turn.clock import StallClock
from trio_gossip.engine._turn.health import Awareness
from trio_gossip.engine._turn.timers import Timers
from trio_gossip.engine.membership._table import Membership


@mutant("memberlist lets Go's timers fire late and declares deaths on them", point=9)
def a_late_wake_up_is_not_noticed(patch):
    """A process that stood still blames others for what expired meanwhile."""

    def advance(original, self, now, earliest):
        at, _ = original(self, now, float("inf"))
        return at, 0.0

    patch.wrap(StallClock, "advance", advance)


@mutant("slip: the sign of the local health score (Lifeguard section IV-A)")
def failure_is_taken_for_health(patch):
    """Each success lowers a member's health, each failure mends it: healthy members are slow."""
    patch.wrap(Awareness, "apply", lambda original, self, delta: original(self, -delta))


@mutant("foca 26: timers that came in another order than expected were lost")
def the_latest_timer_pushes_out_others(patch):
    """When the heap is rebuilt, its last deadline is forgotten."""

    def set_and_lose(original, self, key, at):
        original(self, key, at)
        if self.mark % 500 == 0:
            self.cancel(max(self._live, key=self.deadline))

    patch.wrap(Timers, "set", set_and_lose)


@mutant("etcd/raft and others took chance from a global generator that tests cannot seed")
def chance_comes_from_everywhere(patch):
    """Random members are picked with the interpreter's own generator."""

    def pick(original, self, count, wanted, rng):
        return original(self, count, wanted, random)

    patch.wrap(Membership, "pick", pick)
