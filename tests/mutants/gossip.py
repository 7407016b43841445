"""Mutants of gossip: its targets, its retransmissions and their timing, and its queue."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.members import MemberState
from trio_gossip.engine._gossip import Gossiper
from trio_gossip.engine._queue import pace
from trio_gossip.engine._queue.lanes import Lane, Share
from trio_gossip.engine._queue.pace import Pace
from trio_gossip.engine.membership._table import Membership


@mutant("slip: the limit is computed when the engine starts, with one member")
def retransmit_limit_never_grows(patch):
    """Do not scale the retransmit limit with the number of members."""
    patch.wrap(pace, "retransmit_limit", lambda original, mult, n: original(mult, 1))


@mutant("slip: the key of a queued message is not looked up (memberlist calls it invalidation)")
def newer_update_does_not_replace_older(patch):
    """Keep gossiping superseded updates, so that the queue grows with every change."""

    def put(original, self, key, data, subject=None, source=None):
        original(self, (key, data), data, subject, source)

    patch.wrap(Lane, "put", put)
    patch.returns(Lane, "echo", None)  # it would not find the message under its key


@mutant("slip: the cap of the queue is a setting that nobody reads", point=12)
def user_queue_is_unbounded(patch):
    """Remove the bound on the queue of user messages."""

    def put(original, self, key, data, subject=None, source=None):
        limit, self.limit = self.limit, 1 << 30
        original(self, key, data, subject, source)
        self.limit = limit

    patch.wrap(Lane, "put", put)


@mutant(
    "memberlist fills a packet with membership first, so that churn starves the application",
    point=12,
)
def user_messages_have_no_reserved_share(patch):
    """Reserve no share of a packet for user messages while membership updates are queued."""
    patch.returns(Share, "reserve", 0)


@mutant(
    "slip: gossip goes to active members only, so that one wrongly declared failed never hears of"
    " it",
)
def failed_members_get_no_gossip(patch):
    """Stop gossiping to a member as soon as it is declared failed."""

    def wanted(original, self, entry):
        return original(self, entry) and entry.member.state is not MemberState.FAILED

    patch.wrap(Gossiper, "_wanted", wanted)


@mutant(
    "memberlist PR 350: in very small clusters the random picks can miss a member; here the last"
    " transmission goes to whom the news is about",
)
def update_is_sent_to_its_subject(patch):
    """Send a member the updates about itself, which wastes one of the few transmissions."""

    def put(original, self, key, data, subject=None, source=None):
        original(self, key, data)

    patch.wrap(Lane, "put", put)


@mutant(
    "memberlist counts every record in N, so that a cluster that lost half waits longer for the"
    " next failure",
    point=14,
)
def dead_members_count_in_the_cluster_size(patch):
    """Count failed and departed members in all formulas that use the cluster size."""
    patch.wrap(Membership, "active", lambda original, self: len(self))


@mutant("slip: the gaps between transmissions are settings that nobody reads")
def retransmissions_are_not_paced(patch):
    """Send all transmissions of an update in one burst, so that a brief outage loses them all."""
    patch.returns(Pace, "gap", 0.0)


@mutant("slip: an echo is taken for an acknowledgement by the whole cluster")
def first_echo_ends_the_gossip(patch):
    """Stop sending an update as soon as any one peer has sent it."""

    def heard(original, self, identity, peer):
        self.discard(self.echoed[identity])

    patch.wrap(Lane, "heard", heard)
