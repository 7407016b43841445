"""The single place where other members' entries change, with all the side effects of a change.

``rules`` decides whether a claim is accepted; this module applies it. Having one writer keeps the
table, timers, gossip and events consistent:

- An entry has a suspicion exactly while its state is ``SUSPECT``.
- An entry of a member that has failed or left has a reap timer.
- The table is updated before the event is emitted, and each event has a new table version.

A restart is reported as a failure followed by a join, even if it was too quick to be detected. SWIM
would see only a higher incarnation.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.events import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberRecovered,
    MemberSuspected,
    MemberUpdated,
    Reason,
)
from trio_gossip._model.members import MemberState
from trio_gossip.engine._claims.hosts import HostIndex
from trio_gossip.engine._claims.policy import Grounds
from trio_gossip.engine.membership._records import is_different_process, with_state

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Claim
    from trio_gossip.engine._claims.policy import BaseSuspicion, SuspicionPolicy
    from trio_gossip.engine._context import Context

_Event = MemberJoined | MemberSuspected | MemberRecovered | MemberFailed | MemberLeft | MemberReaped

_COUNTED: Final[dict[type[_Event], str]] = {
    MemberJoined: "joined",
    MemberSuspected: "suspected",
    MemberRecovered: "recovered",
    MemberFailed: "failed",
    MemberLeft: "left",
    MemberReaped: "reaped",
}

_EVENTS: Final[dict[MemberState, type[_Event]]] = {
    MemberState.ALIVE: MemberJoined,
    MemberState.SUSPECT: MemberSuspected,
    MemberState.FAILED: MemberFailed,
    MemberState.LEFT: MemberLeft,
}
"""The event for a member that enters each state. For a member that was active and is now alive,
:meth:`TableWriter._notify_still_active` chooses the events instead.
"""

NO_GROUNDS: Final = Grounds()
"""The grounds of a change that involves no suspicion."""


class TableWriter:
    """The writer of other members' entries.

    This member's own entry is written by ``Lifecycle``, ``Refutation`` and ``Leaving``.
    """

    policy: SuspicionPolicy
    """The suspicion policy. It is assigned after construction, because it depends on ``Claims``."""

    may_announce: Callable[[], bool]
    """Returns whether to gossip the member that was just discovered. It is assigned after
    construction, because it depends on anti-entropy.
    """

    followers: Sequence[Callable[[Member, MemberState | None], None]]
    """Called in order with a member that has become active, failed or left, and with its previous
    state: that of the tombstone if it was reaped, or None if it was unknown. They are assigned
    after construction, because some of them write entries.
    """

    on_reaped: Sequence[Callable[[str], None]]
    """Called with the name of a reaped member, so that components drop their state for it."""

    def __init__(self, context: Context, before_arrival: Callable[[str | None], None]) -> None:
        self._context = context
        self._before_arrival = before_arrival
        """Called before a process that joins or returns is written. The argument is its name if it
        replaces another process in the table, and otherwise None.
        """
        self.suspicions: dict[str, BaseSuspicion] = {}
        """The suspicion of each suspect, by name."""
        self.written = HostIndex()
        """The members whose entries were written here. Only a simulator's table has other peers,
        which have been alive from the start.
        """
        self._last_lives: dict[str, int] = {}
        """The last known ``life`` of each active member whose entry has lost it, by name."""

    def write(
        self,
        member: Member,
        reason: Reason,
        update: Claim | None = None,
        grounds: Grounds = NO_GROUNDS,
    ) -> None:
        """Store a member's new state, and apply the side effects.

        The order is:

        - Drop the stranded broadcasts, if a process arrives.
        - End the member's suspicion, unless it is still a suspect.
        - Update the entry and its reap timer.
        - Update the intervals and limits that depend on the cluster size.
        - Queue ``update`` for gossip.
        - Emit the events for the application.
        - Notify the followers.
        """
        context = self._context
        name = member.name
        state = member.state
        entry = context.table.get(name)
        before = None if entry is None else entry.member
        held = before or context.table.tombstone(name, now=context.now)
        was = None if held is None else held.state
        was_active = before is not None and before.is_active
        is_active = member.is_active
        has_joined = is_active and not was_active
        # This includes a failed member whose goodbye arrives late. Its `MemberLeft` starts
        # `reap_time` again, which counts from the latest change of state.
        has_ended = not is_active and state is not was
        # Only a move that this member has verified arrives with this reason. The others, such as
        # one that a peer vouches for or a failed member's return elsewhere, are reported alike.
        if before is not None and before.address != member.address:
            reason = Reason.TAKEOVER

        if before is not None and is_different_process(member, before):
            self._before_arrival(name)
        elif has_joined:
            self._before_arrival(None)
        if state is not MemberState.SUSPECT and name in self.suspicions:
            self.drop_suspicion(name)
        if entry is None:
            context.table.insert(member, now=context.now, rng=context.rng)
        else:
            self.written.discard(entry.member)
            context.table.replace(entry, member, now=context.now)
        self.written.add(member)
        # A returning member still has the reap timer from when it failed or left.
        if has_joined:
            context.timers.cancel(("reap", name))
        elif has_ended:
            context.timers.set(("reap", name), context.now + context.config.reap_time)
            self._last_lives.pop(name, None)
        if has_joined or has_ended:
            context.members_changed()
        # A burst of joins would flood gossip, so a new member may be left to anti-entropy.
        if update is not None and (before is not None or self.may_announce()):
            context.enqueue_broadcast(update)
        if before is not None and was_active and state is MemberState.ALIVE:
            self._notify_still_active(before, member, reason, grounds)
        elif state is not was:
            self._notify(_EVENTS[state], member, reason, grounds)
        if has_joined or has_ended:
            for follower in self.followers:
                follower(member, was)

    def _notify_still_active(
        self, before: Member, member: Member, reason: Reason, grounds: Grounds
    ) -> None:
        """Emit the events for an active member that is now alive: restart, recovery or update."""
        known = self._with_last_life(before)
        # A claim lacks the life if its voucher or its table had no room for it. Only a later claim
        # can then show whether the member has restarted.
        if known.life and not member.life:
            self._last_lives[member.name] = known.life
        else:
            self._last_lives.pop(member.name, None)
        if is_different_process(member, known):
            ended = with_state(known, MemberState.FAILED, known.incarnation)
            self._notify(MemberFailed, ended, Reason.RESTARTED, grounds)
            self._notify(MemberJoined, member, reason)
            return
        moved = before.address != member.address
        if before.state is MemberState.SUSPECT:
            is_refuted = member.incarnation > before.incarnation and not moved
            why = Reason.REFUTED if is_refuted else reason
            self._notify(MemberRecovered, member, why, Grounds(grounds.accusers))
        if moved or before.meta != member.meta or before.versions != member.versions:
            context = self._context
            context.table.version += 1
            version = context.table.version
            score = context.awareness.score
            context.outbox.notify(
                MemberUpdated(member, version, reason, health_score=score, previous=before)
            )

    def _with_last_life(self, member: Member) -> Member:
        """Return a member with the ``life`` that its entry has lost, if any."""
        life = self._last_lives.get(member.name)
        return member if life is None else attrs.evolve(member, life=life)

    def reap(self, name: str) -> None:
        """Replace a member's entry with a tombstone after ``reap_time`` (timer callback)."""
        context = self._context
        entry = context.table.get(name)
        assert entry is not None, "a reap timer outlived its entry"
        if context.table.tombstones_full:
            context.counters.increment("tombstone_dropped")
        context.table.bury(entry, now=context.now, keep=context.config.tombstone_time)
        self.written.discard(entry.member)
        for forget in self.on_reaped:
            forget(name)
        self._notify(MemberReaped, entry.member, Reason.REAPED)

    # -- suspicions ---------------------------------------------------------------------

    def drop_suspicion(self, name: str) -> None:
        """End the suspicion of a member, if there is one."""
        suspicion = self.suspicions.pop(name, None)
        if suspicion is not None:
            self.policy.on_removed(name, suspicion)

    def grounds(self, name: str) -> Grounds:
        """Return the details of a member's suspicion, or ``NO_GROUNDS`` if it is not a suspect."""
        suspicion = self.suspicions.get(name)
        return NO_GROUNDS if suspicion is None else suspicion.grounds(self._context.now)

    # -- events -------------------------------------------------------------------------

    def _notify(
        self, event: type[_Event], member: Member, reason: Reason, grounds: Grounds = NO_GROUNDS
    ) -> None:
        context = self._context
        context.table.version += 1
        context.counters.increment(f"member_{_COUNTED[event]}")
        context.outbox.notify(
            event(
                member,
                context.table.version,
                reason,
                grounds.accusers,
                grounds.tried,
                context.awareness.score,
                evidence=grounds.evidence,
                testimony=grounds.testimony,
                steps=grounds.steps,
            )
        )
