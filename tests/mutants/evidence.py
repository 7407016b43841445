"""Mutants of the evidence detector."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.failures import Evidence
from trio_gossip.engine._claims import writer
from trio_gossip.engine._detector import suspicion
from trio_gossip.engine._detector.fast_probe import FastProbe
from trio_gossip.engine._detector.lifelines import Lifelines
from trio_gossip.engine._detector.scheduler import ProbeScheduler
from trio_gossip.engine._detector.suspicion import GradedSuspicion
from trio_gossip.engine._detector.tracker import SuspicionTracker
from trio_gossip.engine._turn.health import LocalFaultGuard

# -- probe loops, stages and intermediaries ---------------------------------------------


@mutant("slip: one of two loops is started and never ticks")
def ring_successor_is_never_probed(patch):
    """Never probe the successor on the ring, so that the time to first suspicion is unbounded."""
    patch.returns(ProbeScheduler, "_is_ring_target", False)


@mutant("foca 26: the next round is only scheduled when one begins")
def long_probe_round_stops_its_loop(patch):
    """Schedule no further tick if the previous tick's probe round is still running."""

    def tick(original, self):
        busy = bool(self._loops)
        original(self)
        if busy:
            self._context.timers.cancel(("probe_tick", 0))

    patch.wrap(ProbeScheduler, "tick", tick)


# -- suspicions -------------------------------------------------------------------------


@mutant("slip: a port that one firewall rejects is a dead process for all")
def one_refusal_is_enough(patch):
    """Classify a suspicion as *refused* on the evidence of a single member."""
    patch.wrap(suspicion, "classify", lambda original, found, wanted: original(found, 0))


@mutant("slip: the classes are ordered as they were added, and the last one is forgotten", point=8)
def stalled_is_treated_as_silent(patch):
    """Give a paused process the same timeout as an unreachable host."""

    def classify(original, found, wanted):
        evidence = original(found, wanted)
        return Evidence.SILENT if evidence is Evidence.STALLED else evidence

    patch.wrap(suspicion, "classify", classify)


@mutant("detector study, rule P4: an entry kept through a refutation made others declare at once")
def any_accusation_age_is_accepted(patch):
    """Accept any age in an accusation, even ten minutes."""
    patch.wrap(SuspicionTracker, "_age", lambda original, self, claim: claim.age / 1000)


@mutant("slip: the time is over, so what is there to ask")
def final_ping_is_skipped(patch):
    """Skip the final ping, which saves a suspect whose refutation was lost."""

    def send_final_ping(original, self, name, suspicion):
        self._declare(name, suspicion)

    patch.wrap(SuspicionTracker, "_send_final_ping", send_final_ping)


@mutant("slip: the guard counts and nobody asks it")
def isolated_member_declares_peers_failed(patch):
    """Let an isolated member declare all of its peers failed."""
    patch.returns(LocalFaultGuard, "isolated", False)


@mutant("slip: the quiet time is zero")
def suspicions_are_never_private(patch):
    """Publish every suspicion immediately, so that each short outage is gossiped."""

    def accuse(original, self, probe):
        original(self, probe)
        name = probe.target.name
        suspicion = self._claims.suspicions.get(name)
        if suspicion is not None and suspicion.private:
            self.publish(name, suspicion)

    patch.wrap(SuspicionTracker, "accuse", accuse)


@mutant("slip: every accusation is news, also one that says nothing new")
def confirmations_are_gossiped_forever(patch):
    """Treat repeated confirmations as new, so that an accusation circulates until the verdict."""

    def confirm(original, self, name, evidence):
        original(self, name, evidence)
        return True

    patch.wrap(GradedSuspicion, "confirm", confirm)


@mutant("detector study, rule S0: a deaf member that all hold dead goes on accusing")
def dead_accusers_count(patch):
    """Believe every accuser, whatever its own state is."""
    patch.wrap(SuspicionTracker, "filter_accusers", lambda original, self, claim, origin: claim)


# -- lifelines --------------------------------------------------------------------------


@mutant("slip: the stream is cleaned up, and nobody asks why it has ended")
def broken_lifeline_is_ignored(patch):
    """Ignore a broken lifeline, so that only the next probe finds a killed process."""

    def failed(original, self, line, failure):
        original(self, line, failure)
        self._context.timers.cancel(("lifeline", line.name))

    patch.wrap(Lifelines, "failed", failed)


@mutant("slip: a closed stream is taken for a closed process; firewalls close streams, too")
def broken_lifeline_fails_the_member(patch):
    """Declare a member failed as soon as its lifeline breaks, without waiting for a probe."""

    def start(original, self, name):
        original(self, name)
        probe = self._rounds.get(name)
        if probe is not None:
            probe.findings[self._context.name] = Evidence.REFUSED
            probe._finish(is_gone=True)

    patch.wrap(FastProbe, "start", start)


@mutant("memberlist: a restart before anybody noticed is no event, and its state is taken for held")
def restart_counts_as_refutation(patch):
    """Mistake a restarted process for its predecessor if it returns before the failure is seen."""
    patch.returns(writer, "is_different_process", False)
