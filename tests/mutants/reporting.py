"""Mutants of the events that the application receives: their kinds, order and contents."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.events import MemberFailed, MemberLeft, MemberUpdated, NameConflict
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.engine._turn.outbox import Outbox
from trio_gossip.engine.membership._table import Membership


def _without(patch, kind):
    """Drop all events of one ``kind`` before they reach the application."""

    def notify(original, self, event):
        if not isinstance(event, kind):
            original(self, event)

    patch.wrap(Outbox, "notify", notify)


@mutant("slip: an event is forgotten where nothing but the metadata changes")
def update_events_are_not_emitted(patch):
    """Do not notify the application of new metadata."""
    _without(patch, MemberUpdated)


@mutant("slip: the conflict is counted and no application hears of it", point=7)
def name_conflict_is_not_reported(patch):
    """Detect two live processes with the same name, but do not notify the application."""
    _without(patch, NameConflict)


@mutant("slip: a claim that changes nothing counts as a change")
def unchanged_member_emits_an_update(patch):
    """Emit update events for alive claims that change nothing."""

    def alive(original, self, claim, origin):
        table = self._context.table
        before, version = table.get(claim.name), table.version
        original(self, claim, origin)
        if before is not None and version == table.version:
            table.version += 1
            member = before.member
            event = MemberUpdated(member, table.version, origin.reason, previous=member)
            self._context.outbox.notify(event)

    patch.wrap(Claims, "alive", alive)


@mutant(
    "quickwit/chitchat 178 and PR 195: a reset lowered the version, and an assertion failed in"
    " production",
)
def reaping_decreases_the_table_version(patch):
    """Decrease the table's version when an entry is removed, as if it counted entries."""

    def bury(original, self, entry, *, now, keep):
        original(self, entry, now=now, keep=keep)
        self.version -= 1

    patch.wrap(Membership, "bury", bury)


@mutant("memberlist tells of failures and leaves with one notification", point=10)
def failure_is_reported_as_a_leave(patch):
    """Report a failed member to the application as having left."""

    def notify(original, self, event):
        if isinstance(event, MemberFailed):
            event = MemberLeft(event.member, event.version, event.reason)
        original(self, event)

    patch.wrap(Outbox, "notify", notify)
