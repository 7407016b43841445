"""Mutants of presence, whose lists must converge to the entries of the live members."""

import attrs

from tests.mutants.catalogue import mutant
from trio_gossip.services._presence.service import Presence
from trio_gossip.services._presence.tables import EntryLog, PresenceReplica


@mutant("slip: entries are removed only by their owner, which a crash prevents")
def entries_of_a_failed_member_stay_listed(patch):
    """Keep the entries of a member that has failed or left."""

    def member_ended(original, self, name):
        if name == self._host.name:
            original(self, name)
        else:
            self._sessions.pop(name, None)

    patch.wrap(Presence, "member_ended", member_ended)


@mutant("slip: a session's updates are assumed to continue where the replica stands")
def an_update_is_applied_across_a_hole(patch):
    """Accept an update whose base the replica lacks, so that the entries before it never arrive."""

    def accepts(original, self, update):
        return original(self, update._replace(base=0))

    patch.wrap(PresenceReplica, "accepts", accepts)


@mutant("slip: tombstones are bounded, but a peer that missed them is not noticed")
def dropped_tombstones_cause_no_resync(patch):
    """Do not record that tombstones were dropped, so that a slow peer keeps removed entries."""

    def collect(original, self, version):
        original(self, version)
        self.floor = 0

    patch.wrap(EntryLog, "collect", collect)


@mutant("slip: a member is identified by its name alone")
def an_update_of_an_earlier_life_is_applied(patch):
    """Apply a delayed update of a process that has been replaced, which revives its entries."""

    def peer(original, self, name):
        member = original(self, name)
        return member and attrs.evolve(member, life=0)

    patch.wrap(Presence, "_peer", peer)


@mutant("slip: a new session only adds to what the replica has")
def a_resync_keeps_removed_entries(patch):
    """Keep the entries of the previous session that the new session does not confirm."""
    patch.returns(PresenceReplica, "_remove_unconfirmed")
