"""The rules by which one member offers, claims, starts and stops a job.

``board.py`` describes the protocol. An evaluation advances the job itself, and notes a token that
it uses in the job's record. All else is in its :class:`Verdict`, which the board applies.

The board writes the job's entry only after the evaluation. The steps here refer to that change as
``Tables.next_version``, so none of them may create a version.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from trio_gossip.services._jobs.job import NO_VERSION, CallTurn, Job, JobPhase, Offer, matches
from trio_gossip.services._jobs.peer_counts import PeerCounts, Reach
from trio_gossip.services._jobs.record import JobRecord
from trio_gossip.services._jobs.wire import (
    CLAIMS,
    DELETED,
    DONE,
    FINAL,
    FOLLOWED,
    LEASED,
    NO_PERIOD,
    OFFERS,
    PRESENT,
    RUNS,
    STICKY,
    UNDATED,
    Row,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from trio_gossip.services._jobs.archive import Archive
    from trio_gossip.services._jobs.hosts import Hosts
    from trio_gossip.services._jobs.rivals import Rivals
    from trio_gossip.services._jobs.tables import Peer, Tables

LEASE_HOLD: Final = 1.5
"""Time for which a failed member's claim is honoured, as a multiple of the lease. The excess over
one lease is the time that the runner has to stop.
"""


class Readiness(NamedTuple):
    """What the local member is able to do. Every job depends on it.

    Attributes:
        is_ready: If False, offer only the jobs that are already running here.
        is_open: If False, withdraw all offers, so that running jobs are handed over.
        is_healthy: If False, give up claims too, since a hung program cannot start runs.
        is_member: Whether the local member is in its own membership, which it is until it leaves.
        is_undated: Whether the wall clock has not been set.
        reach: How well the member reaches its peers.
        meta: The member's metadata, which has its tags.
    """

    is_ready: bool = True
    is_open: bool = True
    is_healthy: bool = True
    is_member: bool = True
    is_undated: bool = False
    reach: Reach = Reach(is_mute=False, is_remote=False)
    meta: bytes = b""


class Stall(NamedTuple):
    """The members that owe a job some progress, and the time from which they do."""

    peers: list[Peer]
    since: float


@attrs.define
class Verdict:
    """The result of a job's evaluation. The default is that of a job that is removed.

    Attributes:
        row: The job's entry in the local table.
        next_at: The time at which to evaluate the job again.
        awaited: The peers at whose next acknowledgement to evaluate the job again.
        is_contested: Whether the claim waits for a lease, or for a rival that a peer has reported.
        is_recording: Whether the runner waits for the acknowledgement of the job's record.
        stall: The members to poll if the job makes no progress.
    """

    row: Row = DELETED
    next_at: float = math.inf
    awaited: tuple[Peer, ...] = ()
    is_contested: bool = False
    is_recording: bool = False
    stall: Stall | None = None


@attrs.define(eq=False)
class Election:
    """The evaluation of jobs at one moment. The board makes a new one for each decision.

    Attributes:
        blocked: The jobs of which an earlier run's thread is still at work.
        settled_at: The time before which no job is claimed.
        owner_seconds: The time for which a job that has never run waits for its owner's offer.
    """

    tables: Tables
    records: Archive
    rivals: Rivals
    hosts: Hosts
    peer_counts: PeerCounts
    readiness: Readiness
    blocked: Container[bytes]
    lease: float
    settled_at: float
    owner_seconds: float
    wall_us: Callable[[], int]
    now: float
    _slowest: Peer | None = attrs.field(init=False)
    _seen_by_rivals: float = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        peers = list(self.tables.peers.values())
        # Of equally slow peers, the last is asked last and so tends to respond last. Waiting
        # for it spares each job an evaluation at every response. The result is the same.
        self._slowest = min(reversed(peers), key=lambda peer: peer.receipt.seen, default=None)
        self._seen_by_rivals = _seen_by_rivals(peers)

    def evaluate(self, job: Job) -> Verdict:
        """Offer, claim, start or stop a job, and return what to publish and to wait for."""
        verdict = Verdict()
        job.has_rival = self.rivals.has_runner(job)
        # A pass lasts at least until the job is released, since no other member can start before.
        if job.offer is Offer.PASSED and not job.is_running:
            self._review_pass(job, verdict)
        offers = self._offers(job)
        if not offers:
            job.offered = NO_VERSION
        # The version stays that of the first offer, which _claim wants acknowledged.
        elif not job.offered:
            job.offered = self.tables.next_version  # the offer changes the entry

        ahead = None
        if job.is_running:
            self._supervise(job, verdict, offers=offers)
        elif offers and job.calls:  # a job that has returned is offered too, but has no call
            ahead = self.rivals.ahead(job)
            if ahead is None:
                self._claim_when_due(job, verdict)
            else:
                # A claim that stood would keep the member ahead from starting.
                job.claimed = NO_VERSION
        else:
            job.claimed = NO_VERSION
        verdict.row = self._row(job, offers=offers)
        verdict.stall = self._stall(job, ahead)
        return verdict

    def _row(self, job: Job, *, offers: bool) -> Row:
        flags = PRESENT
        if offers:
            flags |= OFFERS
            if job.spec.schedule and self.readiness.is_undated:
                flags |= UNDATED
        if job.is_done:
            flags |= DONE
        if job.offer is Offer.FINAL:
            flags |= FINAL
        # Without a claim, the entry shows the token of the last run, which tells the peers that the
        # job has run. They record such a token as used (see Tables._set), so that of a claim that
        # never ran would make the real runner take a new one (see _supervise).
        token = job.last_token
        # A hung program cannot release its job, so the claim is left out and others can take over.
        if job.claimed and self._is_healthy_for(job):
            flags |= CLAIMS
            token = job.token
            if job.is_running:
                flags |= RUNS
            if job.spec.is_sticky:
                flags |= STICKY
            if job.spec.majority_of:
                flags |= LEASED
        # A period tells the peers that the job has been on offer without a gap. The next runner
        # then runs a period that began before its own offer, which it would otherwise skip (see
        # next_step). FOLLOWED is a placeholder; Tables._outgoing fills in the actual period.
        period = FOLLOWED if job.is_followed else NO_PERIOD
        return Row(flags, token, period)

    def _review_pass(self, job: Job, verdict: Verdict) -> None:
        """Offer a job that this member has passed on again, once the reason is gone."""
        # The version that withdraws the offer. While the offer stands, that is the next one.
        withdrawn = self.tables.next_version if job.offered else self.tables.own[job.name].version
        if not self.rivals.successors(job):
            # This member is the last to pass. Those that passed earlier must first see that nobody
            # offers the job, or they would keep passing and leave every attempt to this member.
            behind = self._holder_behind(job, withdrawn)
            if behind is None:
                job.end_pass()
                return
            verdict.awaited += (behind,)
        # A once-only job may have failed here, so it waits for the others' attempts. Any other job
        # was passed on because this member needed relays, and returns with the direct routes.
        if not (job.spec.is_once or self.readiness.reach.is_remote):
            job.end_pass()

    def _offers(self, job: Job) -> bool:
        # The offer of a job that has returned stays, or each other member would run it in turn.
        is_offered = job.is_done or self._is_willing(job)
        return is_offered and matches(self.readiness.meta, job.spec.tag)

    def _is_willing(self, job: Job) -> bool:
        """Return whether this member would start a job, or keep running it."""
        if not job.calls:  # there is no function to run
            return False
        # A member that is leaving or was refused hands its jobs over.
        if not self.readiness.is_open:
            return False
        if job.offer is Offer.PASSED:  # an offer would keep lower-ranked members from their turn
            return False
        if job.name in self.blocked:  # a new run would overlap the thread of an earlier one
            return False
        # The function has returned because another member owns its key. It would do so again, in a
        # loop, until this member becomes the owner.
        if job.offer is Offer.LEFT_TO_OWNER and self.rivals.is_owned_by_another(job):
            return False
        # After a success on any member, a once-only job needs no further runner.
        if has_succeeded(job, self.records):
            return False
        if self.rivals.has_better_clock(job, self.records[job.name], self.wall_us()):
            return False
        # A member that is not ready starts nothing, and a mute one could not deliver its claim.
        # Neither is a reason to stop a job that is already running.
        is_held_back = self.readiness.reach.is_mute or self.hosts.holds_back(job)
        can_start = self.readiness.is_ready and not is_held_back
        return (job.is_running or can_start) and self._may_run(job)

    def _may_run(self, job: Job) -> bool:
        """Return whether the conditions hold without which even a run in progress is revoked."""
        is_fit = self.readiness.is_member and self._is_healthy_for(job)
        return is_fit and self.peer_counts.has_majority(job.spec)

    def _is_healthy_for(self, job: Job) -> bool:
        return self.readiness.is_healthy or job.turn is CallTurn.INSISTING

    def _claim_when_due(self, job: Job, verdict: Verdict) -> None:
        """Claim a job, unless another member may be about to offer or run it."""
        earliest = self._earliest_claim(job)
        if self.now < earliest:
            verdict.next_at = earliest
            job.claimed = NO_VERSION
        else:
            self._claim(job, verdict)

    def _earliest_claim(self, job: Job) -> float:
        """Return the time until which a job waits for more members, or for its owner's call."""
        # Moving a singleton cancels its run, so its first start gives the owner time to offer it.
        is_new_singleton = job.spec.is_singleton and not (job.others_token or job.token)
        owner_due = job.since + self.owner_seconds
        if is_new_singleton and self.now < owner_due and self.rivals.may_be_outbid(job):
            return max(self.settled_at, owner_due)
        return self.settled_at

    def _claim(self, job: Job, verdict: Verdict) -> None:
        """Claim a job, and start it once the claim is acknowledged and unopposed."""
        if job.token <= max(job.others_token, self.records[job.name].token):
            # A runner's token must be the highest, so claim again with a new one.
            job.claimed = NO_VERSION
        # A claim stops the current runner. The job would then pause until the slowest member has
        # responded, so wait for that member first.
        if (behind := self._member_behind(job.offered)) is not None:
            verdict.awaited += (behind,)
            return
        if not job.claimed:
            job.token = self.tables.next_token(self.wall_us())
            job.claimed = self.tables.next_version  # the new token changes the entry
        if self.rivals.claims(job):  # the withdrawal of that claim marks the job dirty
            return

        # An acknowledgement brings the peer's own entries, and with them any concurrent claim.
        behind = self._holder_behind(job, job.claimed)
        is_first_claim = not (job.others_token or job.last_token)
        if behind is None and is_first_claim:
            # Two new members may not know each other yet. Any member that knows both reports the
            # rival, even if it does not have the job. If a holder is behind, so is the slowest
            # member, and it makes no difference to the result which of them is awaited first.
            behind = self._member_behind(job.claimed)
        if behind is not None:
            verdict.awaited += (behind,)
            return

        # The responses must be so recent that no other member's lease fits between two of them.
        is_fresh = self._lease_start(job) > self.now - (LEASE_HOLD - 1.0) * self.lease
        has_unheard_rival = self._seen_by_rivals < job.claimed
        # A rival that a peer reports may start too, until it has acknowledged this claim.
        if has_unheard_rival or not is_fresh:
            verdict.is_contested = True
            return
        self._start(job)
        verdict.next_at = self._lease_start(job) + self.lease

    def _start(self, job: Job) -> None:
        job.start()
        job.is_substitute = self.rivals.is_owned_by_another(job)
        self._use_token(job, job.token)

    def _use_token(self, job: Job, token: int) -> None:
        job.token = token
        job.last_token = token
        self.records.merge(job.name, JobRecord(token))

    def _supervise(self, job: Job, verdict: Verdict, *, offers: bool) -> None:
        """Revoke a running job, have it handed over, or let it go on."""
        lease_end = self._lease_start(job) + self.lease
        if self.hosts.stops(job):
            lease_end = self.now
            # No other member repeats a period that is under way, so it may go on until the next.
            if job.is_in_period:
                lease_end += (self.records[job.name].mark.due - self.wall_us()) / 1e6
                job.stop()
        yields = self.rivals.must_yield(job, self.records[job.name])
        # In these cases another member may be running the job, so even a period is cancelled.
        is_lost = self.now >= lease_end or not self._may_run(job) or yields
        if not is_lost and self.records[job.name].token > job.token:
            # Another member has run the job meanwhile, so a fenced resource would reject our token.
            if job.read_token:
                is_lost = True  # only a restart gives the function a new token
            elif not job.has_rival:  # otherwise wait until the second runner has stopped
                self._use_token(job, self.tables.next_token(self.wall_us()))
        # A mute runner gets no acknowledgement, and would hold up a job that others could run.
        is_holding_up = self.readiness.reach.is_mute and job.recorded and self.rivals.rows(job)

        if is_lost or is_holding_up:
            job.stop(JobPhase.REVOKED)
        elif self.readiness.reach.is_remote and job.calls and self.rivals.successors(job):
            # Most members cannot reach this one directly. Without a call there is no offer to pass
            # on, and passing would erase the fact that the function has returned.
            job.pass_on(to_owner=False)
        elif not offers or self._has_successor(job):
            job.stop()  # an orderly handover, in which a period may finish
        if not job.is_revoked:  # a revoked runner has no lease to watch, and no run to confirm
            verdict.next_at = lease_end
            verdict.is_recording = bool(job.recorded)

    def _has_successor(self, job: Job) -> bool:
        """Return whether a higher-ranked member claims a running job, and could start it."""
        return self.rivals.has_better_claim(job) and not self.hosts.bars_start(job)

    def _stall(self, job: Job, ahead: Peer | None) -> Stall | None:
        """Return the members that a job waits for, unless the job is at rest."""
        if not job.calls:  # nothing waits here
            return None
        claims = list(self.rivals.claims(job))
        # A local claim waits for the runner to stop, and a once-only call for its outcome. Any
        # other standby is content with a runner, until a period is overdue.
        is_at_rest = job.has_rival and not (job.claimed or job.spec.is_once)
        if is_at_rest:
            # ``due`` is 0 while the next period is unknown, which would look overdue and have a
            # healthy runner polled all the time. It is wall time, and ``now`` is not. If it has
            # passed, the wait starts now, so that the runner still has time to report unasked.
            if job.spec.schedule and (due := self.records[job.name].mark.due):
                return Stall(claims, self.now + max(0, due - self.wall_us()) / 1e6)
        elif claims:  # the claimant has to start, finish or give way
            return Stall(claims, self.now)
        elif ahead is not None and not ahead.replica.rows[job.name].flags & DONE:
            # The member ahead has to claim the job, unless its function has already returned.
            return Stall([ahead], self.now)
        return None

    def _member_behind(self, version: int) -> Peer | None:
        if self._slowest is not None and self._slowest.receipt.seen < version:
            return self._slowest
        return None

    def _holder_behind(self, job: Job, version: int) -> Peer | None:
        for peer in reversed(self.rivals.rows(job)):  # the last tends to respond last
            if peer.receipt.seen < version:
                return peer
        return None

    def _lease_start(self, job: Job) -> float:
        return self.peer_counts.lease_start(job, job.claimed)


def has_succeeded(job: Job, records: Archive) -> bool:
    """Return whether a job is once-only, and has succeeded on any member."""
    return job.spec.is_once and records[job.name].is_done


def _seen_by_rivals(peers: list[Peer]) -> float:
    """Return the version that all claimants that the peers report have acknowledged.

    A claimant that is unknown locally has acknowledged nothing. Without a report, this is infinite.
    """
    rivals = {rival for peer in peers for rival in peer.receipt.rivals}
    if not rivals:
        return math.inf
    seen = {peer.id: peer.receipt.seen for peer in peers}
    return min(seen.get(rival, NO_VERSION) for rival in rivals)
