"""Mutants of a member's own announcements: joining, metadata, leaving and rejoining."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.members import Member
from trio_gossip.codec.messages import Alive
from trio_gossip.engine._claims.leave import LeaveNotice, Leaving
from trio_gossip.engine._context import Context
from trio_gossip.engine._lifecycle import Lifecycle


@mutant("slip: what was learned is entered and not queued as news")
def new_members_are_not_gossiped(patch):
    """Do not gossip about a new member or new metadata that was learned from a peer."""

    def enqueue_broadcast(original, self, claim):
        if type(claim) is not Alive or claim.name == self.name:
            original(self, claim)

    patch.wrap(Context, "enqueue_broadcast", enqueue_broadcast)


@mutant("slip: only a refutation raises the incarnation")
def new_metadata_keeps_the_incarnation(patch):
    """Announce new metadata at the same incarnation, so that peers ignore it as stale."""

    def with_meta(original, self, meta):
        me = self._context.me.member
        return Member(me.name, me.address, me.state, me.incarnation, meta, me.versions)

    patch.wrap(Lifecycle, "_with_meta", with_meta)


@mutant(
    "memberlist queues the goodbye behind other news and counts how often it was sent, not who"
    " heard it",
    point=6,
)
def leave_is_only_queued(patch):
    """Queue the leave message as ordinary gossip, send it to no peer directly, and exit."""

    def start(original, self, token):
        original(self, token)
        queue = self._context.queue
        waiting = [entry for level in queue.own_leave._levels for entry in level.values()]
        queue.own_leave.clear()
        for entry in waiting:
            queue.membership.put(entry.key, entry.data)

    def step(original, self):
        self._context.timers.set(("leave_timeout", 0), self._context.now + 0.01)

    patch.wrap(Leaving, "start", start)
    patch.wrap(LeaveNotice, "step", step)


@mutant("slip: the join is thought to be enough, and the newcomer's own news is dropped")
def new_member_announces_itself_only_to_its_seed(patch):
    """Make a new member neither introduce itself to peers nor gossip its own alive claim."""

    def introduce(original, self):
        self._context.queue.membership.discard(self._context.name)

    patch.wrap(Lifecycle, "introduce", introduce)


@mutant("slip: a leave that nobody needs to acknowledge ends before it was told")
def leave_does_not_linger(patch):
    """Finish a leave in the turn that started it: one packet per peer, and no retry."""

    def start(original, self, token):
        original(self, token)
        self.finish()

    patch.wrap(Leaving, "start", start)
