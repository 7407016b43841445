"""The one writer of what is believed of other members, and all that follows from a change."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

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
from trio_gossip.engine._claims.policy import Grounds
from trio_gossip.engine.membership._records import is_different_process, with_state

if TYPE_CHECKING:
    from collections.abc import Sequence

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
"""What the application hears when a member comes into a state. If it was active and is alive, it
hears what :meth:`TableWriter._goes_on` says."""

NO_GROUNDS: Final = Grounds()
"""Of changes that need none."""


class Newcomers(Protocol):
    """Decides how the others hear of a newcomer."""

    def may_announce(self) -> bool:
        """Whether to tell them of the one just learned."""
        ...


class Follower(Protocol):
    """Has something to do when members come and go."""

    def member_changed(self, member: Member, was: MemberState | None) -> None:
        """A member has come or ended. ``was`` is its state before, also if its row was forgotten
        since; None for a stranger.
        """
        ...


class Keeper(Protocol):
    """Keeps something of each member for as long as that has a row."""

    def forget(self, name: str) -> None:
        """The row of ``name`` is gone."""
        ...


class TableWriter:
    """Writes the rows of other members. Of its own the member writes itself, see ``presence``."""

    policy: SuspicionPolicy
    """Says how long suspects have. It is made later, as it needs the rules."""

    newcomers: Newcomers
    """Keeps a crowd of them out of gossip. It is made later, as it compares tables."""

    followers: Sequence[Follower]
    """Hear of changes in this order. They are made later, as some of them write rows."""

    keepers: Sequence[Keeper]
    """Have to forget a member together with its row."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self.suspicions: dict[str, BaseSuspicion] = {}
        """Of each row that is suspect."""

    def write(
        self,
        member: Member,
        reason: Reason,
        update: Claim | None = None,
        grounds: Grounds = NO_GROUNDS,
    ) -> None:
        """Believe this of a member from now on.

        What follows comes in this order: its suspicion ends; the row and its timer; the number of
        members, on which paces depend; the others hear ``news``; the application hears of it; the
        followers.
        """
        context, name, state = self._context, member.name, member.state
        entry = context.table.get(name)
        before = None if entry is None else entry.member
        held = before or context.table.tombstone(name, now=context.now)
        was = None if held is None else held.state
        was_active = before is not None and before.is_active
        has_joined = member.is_active and not was_active
        has_ended = not member.is_active and state is not was
        if before is not None and before.address != member.address:
            reason = Reason.TAKEOVER

        if state is not MemberState.SUSPECT:
            self.drop_suspicion(name)
        if entry is None:
            context.table.insert(member, now=context.now, rng=context.rng)
        else:
            context.table.replace(entry, member, now=context.now)
        if has_joined:
            context.timers.cancel(("reap", name))
        elif has_ended:
            context.timers.set(("reap", name), context.now + context.config.reap_time)
        if has_joined or has_ended:
            context.members_changed()
        if update is not None and (before is not None or self.newcomers.may_announce()):
            context.enqueue_broadcast(update)
        if before is not None and was_active and state is MemberState.ALIVE:
            self._notify_still_active(before, member, reason, grounds)
        elif state is not was:
            self._notify(_EVENTS[state], member, reason, grounds)
        if has_joined or has_ended:
            for follower in self.followers:
                follower.member_changed(member, was)

    def _notify_still_active(
        self, before: Member, member: Member, reason: Reason, grounds: Grounds
    ) -> None:
        """Tell the application what is new of a member that was active and is alive."""
        if is_different_process(member, before):
            ended = with_state(before, MemberState.FAILED, before.incarnation)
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
            version, score = context.table.version, context.awareness.score
            context.outbox.notify(
                MemberUpdated(member, version, reason, health_score=score, previous=before)
            )

    def reap(self, name: str) -> None:
        """Timer: forget a member that was failed or left for the reap time; its tombstone stays."""
        context = self._context
        entry = context.table.get(name)
        assert entry is not None, "a row went without its reap timer"
        if context.table.tombstones_full:
            context.counters.increment("tombstone_dropped")
        context.table.bury(entry, now=context.now, keep=context.config.tombstone_time)
        for keeper in self.keepers:
            keeper.forget(name)
        self._notify(MemberReaped, entry.member, Reason.REAPED)

    # -- suspicions ---------------------------------------------------------------------

    def drop_suspicion(self, name: str) -> None:
        """End the suspicion of a member, if there is one."""
        suspicion = self.suspicions.pop(name, None)
        if suspicion is not None:
            self.policy.dropped(name, suspicion)

    def grounds(self, name: str) -> Grounds:
        """Why a member is suspected, if it is."""
        suspicion = self.suspicions.get(name)
        return NO_GROUNDS if suspicion is None else suspicion.grounds(self._context.now)

    # -- inside -------------------------------------------------------------------------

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
