"""Mutants of jobs, which must have one runner, growing fencing tokens and no repeated period."""

import math

from tests.mutants.catalogue import mutant
from trio_gossip.services._jobs.election import Election
from trio_gossip.services._jobs.peer_counts import PeerCounts
from trio_gossip.services._jobs.periodic import PeriodicDuty
from trio_gossip.services._jobs.tables import Tables


@mutant("slip: a claim that nobody opposes yet is taken for one that everybody has seen")
def a_job_starts_before_its_claim_is_acknowledged(patch):
    """Start a job right after claiming it, so that two concurrent claimants both run it."""

    patch.returns(Election, "_holder_behind", None)


@mutant("slip: the record of a period is written, but not waited for")
def a_period_runs_before_its_record_is_acknowledged(patch):
    """Run a period that no peer knows of, so that a successor runs it again after a crash."""
    patch.wrap(PeerCounts, "acknowledged", lambda original, self, jobs, now: list(jobs))


@mutant("slip: an acknowledged record is taken for one that nobody contradicts")
def a_woken_runner_ignores_what_the_acknowledgements_bring(patch):
    """Run the announced period although another member has run it during a pause."""

    def confirm(original, self, wall):
        self._board.records.held[self.job.name] = self._announced
        original(self, wall)

    patch.wrap(PeriodicDuty, "_confirm", confirm)


@mutant("slip: a member that is declared failed is assumed to have stopped")
def the_lease_of_a_failed_runner_is_ignored(patch):
    """Drop the leased claims of a failed member at once, while it may still run the job."""

    def remove(original, self, peer, leased_until, held_until):
        original(self, peer, -math.inf, held_until)

    patch.wrap(Tables, "remove", remove)


@mutant("slip: the majority is checked when the job starts, and never again")
def a_lease_never_expires(patch):
    """Keep a leased job running although no majority responds to its runner."""

    def lease_start(original, self, job):
        return math.inf if job.is_running else original(self, job)

    patch.wrap(Election, "_lease_start", lease_start)


@mutant("slip: the wall clocks of all hosts are assumed to agree")
def fencing_tokens_follow_only_the_local_clock(patch):
    """Ignore the tokens of peers, so that a successor with a slow clock cannot exceed them."""

    def receive(original, self, peer, message, now):
        fence = self.fence
        original(self, peer, message, now)
        self.fence = fence

    patch.wrap(Tables, "receive", receive)
