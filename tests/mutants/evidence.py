"""Bugs of the failure detector that weighs evidence."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.failures import Evidence
from trio_gossip.engine._claims import writer
from trio_gossip.engine._detector import suspicion
from trio_gossip.engine._detector.fast_probe import FastProbe
from trio_gossip.engine._detector.lifelines import Lifelines
from trio_gossip.engine._detector.scheduler import ProbeScheduler
from trio_gossip.engine._detector.suspicion import GradedSuspicion
from trio_gossip.engine._detector.tracker import SuspicionTracker
from trio_gossip.engine._turn.health import Guard

# -- loops, stages, helpers -------------------------------------------------------------


@mutant("slip: one of two loops is started and never ticks")
def the_ring_does_not_turn(patch):
    """Nobody asks the member behind it: the wait for the first suspicion has no bound."""
    patch.returns(ProbeScheduler, "_is_ring_target", False)


@mutant("foca 26: the next round is only scheduled when one begins")
def a_long_attempt_ends_its_loop(patch):
    """A tick that meets the attempt of the former one sets no next tick."""

    def tick(original, self):
        busy = bool(self._loops)
        original(self)
        if busy:
            self._context.timers.cancel(("probe_tick", 0))

    patch.wrap(ProbeScheduler, "tick", tick)


# -- what becomes of a suspect ----------------------------------------------------------


@mutant("slip: a port that one firewall rejects is a dead process for all")
def one_refusal_is_enough(patch):
    """A single finding makes a suspicion *refused*."""
    patch.wrap(suspicion, "classify", lambda original, found, wanted: original(found, 0))


@mutant("slip: the classes are ordered as they were added, and the last one is forgotten", point=8)
def a_stalled_process_is_a_silent_one(patch):
    """A process that is paused has as long as a host that is gone."""

    def classify(original, found, wanted):
        evidence = original(found, wanted)
        return Evidence.SILENT if evidence is Evidence.STALLED else evidence

    patch.wrap(suspicion, "classify", classify)


@mutant("detector study, rule P4: an entry kept through a refutation made others declare at once")
def any_age_is_believed(patch):
    """An accusation may say that it is ten minutes old."""
    patch.wrap(SuspicionTracker, "_age", lambda original, self, claim: claim.age / 1000)


@mutant("slip: the time is over, so what is there to ask")
def there_is_no_last_ping(patch):
    """A suspect whose refutation was lost is not asked once more."""

    def send_final_ping(original, self, name, suspicion):
        self._declare(name, suspicion)

    patch.wrap(SuspicionTracker, "_send_final_ping", send_final_ping)


@mutant("slip: the guard counts and nobody asks it")
def who_is_cut_off_judges_others(patch):
    """A member that hears nobody declares everybody failed."""
    patch.returns(Guard, "isolated", False)


@mutant("slip: the quiet time is zero")
def nothing_is_private(patch):
    """Each short outage is told to all."""

    def accuse(original, self, probe):
        original(self, probe)
        name = probe.target.name
        suspicion = self._claims.suspicions.get(name)
        if suspicion is not None and suspicion.private:
            self.publish(name, suspicion)

    patch.wrap(SuspicionTracker, "accuse", accuse)


@mutant("slip: every accusation is news, also one that says nothing new")
def testimony_is_told_for_ever(patch):
    """Members tell each other the same accusation until the verdict."""

    def confirm(original, self, name, evidence):
        original(self, name, evidence)
        return True

    patch.wrap(GradedSuspicion, "confirm", confirm)


@mutant("detector study, rule S0: a deaf member that all hold dead goes on accusing")
def the_dead_accuse(patch):
    """Every accuser is believed, whatever is held of it."""
    patch.wrap(SuspicionTracker, "admitted", lambda original, self, claim, origin: claim)


# -- lifelines --------------------------------------------------------------------------


@mutant("slip: the stream is cleaned up, and nobody asks why it has ended")
def the_end_of_a_lifeline_is_no_news(patch):
    """A killed process is found by the next probe, as if nobody had held a lifeline to it."""

    def failed(original, self, line, failure):
        original(self, line, failure)
        self._context.timers.cancel(("lifeline", line.name))

    patch.wrap(Lifelines, "failed", failed)


@mutant("slip: a closed stream is taken for a closed process; firewalls close streams, too")
def a_broken_lifeline_is_a_verdict(patch):
    """Whose lifeline breaks is declared failed without a question."""

    def start(original, self, name):
        original(self, name)
        probe = self._rounds.get(name)
        if probe is not None:
            probe.findings[self._context.name] = Evidence.REFUSED
            probe._finish(is_gone=True)

    patch.wrap(FastProbe, "start", start)


@mutant("memberlist: a restart before anybody noticed is no event, and its state is taken for held")
def a_new_life_is_a_refutation(patch):
    """A process that is back before the end of the former one was noticed is taken for that one."""
    patch.returns(writer, "is_different_process", False)
