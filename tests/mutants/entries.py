"""Mutants of the lifecycle of a table entry: insertion, reaping and tombstones."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.members import MemberState
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.engine._turn.timers import Timers
from trio_gossip.engine.membership._records import claimed_member, with_state
from trio_gossip.engine.membership._table import Membership


@mutant(
    "foca 19, 31 and 32: dead records were forgotten after seconds, and their updates echoed for"
    " ever",
)
def no_tombstones(patch):
    """Keep no tombstones, so that a stale claim adds a reaped member again."""
    patch.returns(Membership, "tombstone")


@mutant("quickwit/chitchat 178 and 179: a reset lowered the highest version that was known")
def a_tombstone_forgets_the_incarnation(patch):
    """Store incarnation 0 in a tombstone, so that any alive claim overrides it."""

    def bury(original, self, entry, *, now, keep):
        entry.proven = 0
        original(self, entry, now=now, keep=keep)

    patch.wrap(Membership, "bury", bury)


@mutant("slip: the timer that ends a row is not set")
def never_reaped(patch):
    """Keep failed and departed members in the table forever."""

    def set_others(original, self, key, at):
        if key[0] != "reap":
            original(self, key, at)

    patch.wrap(Timers, "set", set_others)


@mutant(
    "quickwit/chitchat PR 123: a node that was marked dead again got a new time of death, and was"
    " never collected",
)
def a_second_death_postpones_the_reaping(patch):
    """Restart the reap timer on each further accusation of a dead member."""

    def accusation(original, self, claim, origin, tried=()):
        original(self, claim, origin, tried)
        key = ("reap", claim.name)
        if key in self._context.timers:
            self._context.timers.set(key, self._context.now + self._context.config.reap_time)

    patch.wrap(Claims, "accusation", accusation)


@mutant("quickwit/chitchat 132: a reset marked a dead node alive for a moment")
def reaping_shows_the_member_alive(patch):
    """Reset an entry to alive just before removing it, which observers can see."""

    def bury(original, self, entry, *, now, keep):
        member = entry.member
        entry = self.replace(
            entry, with_state(member, MemberState.ALIVE, member.incarnation), now=now
        )
        original(self, entry, now=now, keep=keep)

    patch.wrap(Membership, "bury", bury)


@mutant(
    "quickwit/chitchat 94 and 108, PR 155: a node that was learned again was neither live nor dead",
)
def returned_member_is_not_probed(patch):
    """List a member that returns after a failure, but neither probe it nor gossip to it."""
    lost = {}  # holds references to the tables, so that their ids are not reused

    def replace(original, self, entry, member, *, now):
        if not member.is_active:
            lost[id(self), member.name] = self
        return original(self, entry, member, now=now)

    def tracked(table, wanted):
        def also(entry):
            return (id(table), entry.member.name) not in lost and wanted(entry)

        return also

    def walk(original, self, wanted, rng):
        return original(self, tracked(self, wanted), rng)

    def pick(original, self, count, wanted, rng):
        return original(self, count, tracked(self, wanted), rng)

    patch.wrap(Membership, "replace", replace)
    patch.wrap(Membership, "next_in_walk", walk)
    patch.wrap(Membership, "pick", pick)


@mutant(
    "slip: the order is shuffled before each probe, so that chance alone decides (SWIM section 4.3"
    " wants a round robin)",
)
def each_probe_starts_a_new_round(patch):
    """Reshuffle before every probe, so that the time until a member is probed is unbounded."""

    def walk(original, self, wanted, rng):
        self._walk = len(self._order)
        return original(self, wanted, rng)

    patch.wrap(Membership, "next_in_walk", walk)


@mutant(
    "al8n/memberlist 56768ec, as in memberlist: a first claim that was not believed left a record"
    " that nobody could see and that used up the member limit",
)
def rejected_member_leaves_an_entry(patch):
    """Leave an entry in the table for a new member that was not admitted."""

    def alive(original, self, claim, origin):
        original(self, claim, origin)
        context = self._context
        stone = context.table.tombstone(claim.name, now=context.now)
        if context.table.get(claim.name) is None and stone is None:
            ghost = with_state(claimed_member(claim), MemberState.FAILED, claim.incarnation)
            context.table.insert(ghost, now=context.now, rng=context.rng)

    patch.wrap(Claims, "alive", alive)
