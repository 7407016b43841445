"""One bug for each rule of the setting ``quorum``, to show that the histories notice it."""

from trio_gossip._runtime import quorum
from trio_gossip._runtime.expiring.maps import ExpiringMaps
from trio_gossip._runtime.features import Features
from trio_gossip._runtime.jobs.runners import Runners
from trio_gossip._runtime.readiness import Hold, Readiness
from trio_gossip._runtime.rpc.client import RpcClient
from trio_gossip._runtime.state.hold import StateHold
from trio_gossip.engine._claims.revival import RevivalCheck
from trio_gossip.services._quorum import lease
from trio_gossip.services._quorum.lease import Lease
from trio_gossip.services._quorum.roll_call import RollCall


def lease_too_long(patch):
    patch.setattr(lease, "LEASE_SHARE", 2)


def lease_not_read_from_the_clock(patch):
    patch.setattr(Readiness, "has_lease", lambda readiness: Hold.QUORUM not in readiness)


def no_catch_up(patch):
    patch.setattr(Features, "_catch_up", lambda *_: None)


def siblings_vouch(patch):
    catch_up = StateHold.catch_up
    patch.setattr(StateHold, "catch_up", lambda hold, _: catch_up(hold, frozenset()))


def no_restoring_delay(patch):
    patch.setattr(lease, "RESTORING_SHARE", 0)


def flush_without_a_lease(patch):
    patch.setattr(ExpiringMaps, "_check_lease", lambda _: None)


def jobs_not_released(patch):
    readiness_changed = Runners._readiness_changed

    def overlook_lapse(runners):
        if Hold.QUORUM not in runners._readiness:
            readiness_changed(runners)

    patch.setattr(Runners, "_readiness_changed", overlook_lapse)


def last_candidate_serves(patch):
    patch.setattr(RpcClient, "needs_current_data", False)


def last_member_never_gives_up(patch):
    advance = RollCall.advance
    patch.setattr(RollCall, "advance", lambda call, now, may_run: advance(call, now, may_run=False))


def deleted_name_keeps_its_vote(patch):
    patch.setattr(quorum, "is_temporary", lambda _: True)


def late_acks_are_dropped(patch):
    patch.setattr(lease, "ACK_SECONDS", 0)


def every_ack_counts(patch):
    patch.setattr(lease, "ACK_SECONDS", 10)


def no_indirect_revival(patch):
    patch.setattr(RevivalCheck, "_ping_indirect", lambda *_: None)


def minority_counts_as_majority(patch):
    def count_any_vote(self, now):
        latest = max(self._voted_at(machine, now) for machine in self._contacts)
        self._majority_until = latest + self.seconds

    patch.setattr(Lease, "_count_votes", count_any_vote)
