"""Mutants of the shared infrastructure: the clock, timers, local health and randomness."""

import random

from tests.mutants.catalogue import mutant
from trio_gossip.engine._turn.clock import StallClock
from trio_gossip.engine._turn.health import Awareness
from trio_gossip.engine._turn.timers import Timers
from trio_gossip.engine.membership._table import Membership


@mutant("memberlist lets Go's timers fire late and declares deaths on them", point=9)
def stalls_are_ignored(patch):
    """Ignore stalls, so that a paused process blames its peers for the timeouts it missed."""

    def advance(original, self, now, earliest):
        at, _ = original(self, now, float("inf"))
        return at, 0.0

    patch.wrap(StallClock, "advance", advance)


@mutant("slip: the sign of the local health score (Lifeguard section IV-A)")
def health_score_is_inverted(patch):
    """Invert the health score: successes worsen it and failures improve it, slowing probes."""
    patch.wrap(Awareness, "apply", lambda original, self, delta: original(self, -delta))


@mutant("foca 26: timers that came in another order than expected were lost")
def latest_timer_is_dropped(patch):
    """Occasionally drop the timer with the latest deadline, as a faulty heap rebuild would."""

    def set_and_lose(original, self, key, at):
        original(self, key, at)
        if self.mark % 500 == 0:
            self.cancel(max(self._live, key=self.deadline))

    patch.wrap(Timers, "set", set_and_lose)


@mutant("etcd/raft and others took chance from a global generator that tests cannot seed")
def random_choice_is_unseeded(patch):
    """Pick random members with the global random generator instead of the seeded one."""

    def pick(original, self, count, wanted, rng):
        return original(self, count, wanted, random)

    patch.wrap(Membership, "pick", pick)
