"""Mutants of anti-entropy: push/pull of whole tables, and the digests on pings."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.members import MemberState
from trio_gossip.codec._native import frame_coders
from trio_gossip.codec._native.summary import EQUAL
from trio_gossip.codec.messages import Dead
from trio_gossip.engine._anti_entropy import merge, sessions
from trio_gossip.engine._anti_entropy.merge import Merge
from trio_gossip.engine._anti_entropy.sessions import PushPullInitiator
from trio_gossip.engine._anti_entropy.summaries import AntiEntropy
from trio_gossip.engine._anti_entropy.tables import TableReader, TableSender
from trio_gossip.engine._claims import builder as told

_STATES = merge.STATE_BY_NUMBER


@mutant("slip: a failed record is merged as a death, where memberlist makes a suspicion of it")
def second_hand_failure_is_applied_immediately(patch):
    """Declare a member failed immediately if a peer's table lists it as failed."""

    def claim(original, self, record, origin):
        if _STATES[record.state] is MemberState.FAILED:
            dead = Dead(record.incarnation, record.name, self._context.name)
            self._claims.accusation(dead, origin)
        else:
            original(self, record, origin)

    patch.wrap(Merge, "_claim", claim)


@mutant("foca 18: the reply to a join broke where the last member did not fit")
def a_table_is_sent_in_part(patch):
    """Send only the first half of the table, and the sender's own entry."""

    def init(original, self, opening, members, chunk, cluster, state):
        half = list(members)[: len(members) // 2 + 1]
        half += [each for each in members if each.name == opening.source and each not in half]
        original(self, opening, half, chunk, cluster, state)

    patch.wrap(TableSender, "__init__", init)


@mutant(
    "al8n/memberlist 158: with enough members the reply was above the frame limit, and no exchange"
    " worked any more",
)
def a_table_fits_one_frame(patch):
    """Send the table in one frame, which peers reject if it has more than eight members."""
    patch.value(frame_coders, "RECORDS_MAX", 8)

    def init(original, self, opening, members, chunk, cluster, state):
        original(self, opening, members, len(members), cluster, state)

    patch.wrap(TableSender, "__init__", init)


@mutant("al8n/memberlist 118: a stream that ended early was read as complete")
def truncated_table_is_accepted(patch):
    """Treat a push/pull whose stream breaks as successful, with the records received so far."""

    def failed(original, self, exchange, failure):
        if self._done is not None:
            self._done(len(self._reader.records), None, None)

    patch.wrap(PushPullInitiator, "failed", failed)


@mutant("slip: the refusal is read, counted and not passed on", point=11)
def refused_join_succeeds(patch):
    """Complete a join without an error although the seed refused it."""

    def refused(original, self, exchange, refusal):
        if self._done is not None:
            self._done(0, None, None)

    patch.wrap(PushPullInitiator, "refused", refused)


@mutant("slip: only success calls back", point=11)
def a_failed_join_never_ends(patch):
    """Never complete a join whose seed is unreachable."""

    def end(original, self, error):
        self._context.counters.increment("sync_failed")

    patch.wrap(PushPullInitiator, "_end", end)


@mutant("slip: the number of records is not compared with what was announced")
def duplicate_record_is_accepted(patch):
    """Treat a table with a missing chunk or a duplicate member as complete."""
    patch.returns(TableReader, "is_complete", True)


@mutant("al8n/memberlist 158: what came in was bounded by number and not by size")
def buffered_tables_are_unbounded(patch):
    """Let peers make a member buffer any number of tables that are not yet merged."""
    patch.value(sessions, "HELD_TABLES", 1 << 30)


# -- digests on pings ------------------------------------------------------------------------------


@mutant("slip: the comparison of two sums has no else")
def digests_always_match(patch):
    """Respond that the digests are equal, whatever digest the ping carries."""

    def answer(original, self, ping, source):
        summary, told = original(self, ping, source)
        return (EQUAL, ()) if summary else (summary, told)

    patch.wrap(AntiEntropy, "answer", answer)


@mutant("slip: only the fast way of two is there")
def difference_older_than_the_log_is_not_reconciled(patch):
    """Never reconcile a difference that is older than the change log."""

    def unexplained(original, self, plane, peer, difference, age):
        self._context.counters.increment("repair_unexplained")

    patch.wrap(AntiEntropy, "_unexplained", unexplained)


@mutant("ringpop 143: two members told each other for ever what the other did not take")
def rejected_update_is_resent_forever(patch):
    """Resend an update with every ping, although the peer keeps rejecting it."""
    patch.returns(AntiEntropy, "_may_try", True)


@mutant(
    "slip: a difference is mended with a verdict, though the peer comes from the other side of a"
    " partition",
)
def old_failure_is_sent_as_a_dead_claim(patch):
    """Send a dead claim for a long-failed member to a peer that considers the member alive."""
    patch.value(told, "DEATH_SECONDS", 1e9)
