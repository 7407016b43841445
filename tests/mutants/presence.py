"""Bugs in what a member announces, in passing announcements on, in leaving and coming back."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.members import Member
from trio_gossip.codec.messages import Alive
from trio_gossip.engine._claims.leave import LeaveNotice, Leaving
from trio_gossip.engine._context import Context
from trio_gossip.engine._lifecycle import Lifecycle


@mutant("slip: what was learned is entered and not queued as news")
def newcomers_are_not_passed_on(patch):
    """A member that learns of a newcomer, or of new metadata, tells nobody."""

    def enqueue_broadcast(original, self, claim):
        if type(claim) is not Alive or claim.name == self.name:
            original(self, claim)

    patch.wrap(Context, "enqueue_broadcast", enqueue_broadcast)


@mutant("slip: only a refutation raises the incarnation")
def new_metadata_keeps_the_incarnation(patch):
    """New metadata is announced at the same incarnation, so that nobody takes it for news."""

    def with_meta(original, self, meta):
        me = self._context.me.member
        return Member(me.name, me.address, me.state, me.incarnation, meta, me.versions)

    patch.wrap(Lifecycle, "_with_meta", with_meta)


@mutant(
    "memberlist queues the goodbye behind other news and counts how often it was sent, not who"
    " heard it",
    point=6,
)
def a_goodbye_waits_its_turn(patch):
    """The goodbye goes with other gossip, to nobody directly, and the process ends at once."""

    def start(original, self, token):
        original(self, token)
        queue = self._context.queue
        waiting = [entry for level in queue.urgent._levels for entry in level.values()]
        queue.urgent.clear()
        for entry in waiting:
            queue.membership.put(entry.key, entry.data)

    def step(original, self):
        self._context.timers.set(("leave_timeout", 0), self._context.now + 0.01)

    patch.wrap(Leaving, "start", start)
    patch.wrap(LeaveNotice, "step", step)


@mutant("slip: the join is thought to be enough, and the newcomer's own news is dropped")
def a_newcomer_tells_only_its_seed(patch):
    """A newcomer introduces itself to nobody and does not gossip that it is there."""

    def introduce(original, self):
        self._context.queue.membership.discard(self._context.name)

    patch.wrap(Lifecycle, "introduce", introduce)


@mutant("slip: a leave that nobody needs to acknowledge ends before it was told")
def the_linger_is_forgotten(patch):
    """The leave is over in the turn in which it began: one packet to each, and no second try."""

    def start(original, self, token):
        original(self, token)
        self.finish()

    patch.wrap(Leaving, "start", start)
