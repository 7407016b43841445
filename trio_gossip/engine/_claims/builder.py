"""What this node has to say of a member, as claims: to others, and to the member itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Alive, Dead, Suspect
from trio_gossip.engine.membership._records import claim_of, dead_claim

if TYPE_CHECKING:
    from collections.abc import Mapping

    from trio_gossip.engine._claims.policy import BaseSuspicion
    from trio_gossip.engine._context import Context


DEATH_SECONDS: Final = 10.0
"""For how long a failure that we know of is told as one. Later it is only a reason to look: the
peer may come from a part of the cluster that was cut off, in which that member lives."""


class ClaimBuilder:
    """Makes claims out of rows and tombstones. They are ordinary ones, and weighed as such."""

    __slots__ = ("_context", "_suspicions")

    def __init__(self, context: Context, suspicions: Mapping[str, BaseSuspicion]) -> None:
        self._context = context
        self._suspicions = suspicions

    def claim_to_refute(self, name: str) -> Alive | Suspect | Dead | None:
        """The claim that makes a member bid higher; None when nothing is remembered of it. It must
        answer whatever is not below its own incarnation, so what was ``proven`` is what it has to
        exceed.
        """
        context = self._context
        entry = context.table.get(name)
        if entry is None:
            stone = context.table.tombstone(name, now=context.now)
            if stone is None:
                return None
            return dead_claim(name, stone.incarnation, stone.state, context.name)
        state = entry.member.state
        if state is MemberState.ALIVE:
            return claim_of(entry.member)
        if state is MemberState.SUSPECT:
            return Suspect(entry.proven, name, context.name)
        return dead_claim(name, entry.proven, state, context.name)

    def current_claim(self, name: str) -> Alive | Suspect | Dead | None:
        """The claim about a member; None when nothing is remembered of it."""
        context = self._context
        entry = context.table.get(name)
        if entry is None:
            stone = context.table.tombstone(name, now=context.now)
            if stone is None:
                return None
            return self._gone(name, stone.incarnation, stone.state, recent=False)
        member = entry.member
        if member.state is MemberState.ALIVE:
            return claim_of(member)
        if member.state is MemberState.SUSPECT:
            suspicion = self._suspicions[name]
            if suspicion.private:
                return claim_of(member)  # in its own words, at the incarnation that it said
            # Otherwise never as alive: of a higher incarnation we may not have its words.
            return suspicion.accusation(name, context.now)
        recent = context.now - entry.changed_at <= DEATH_SECONDS
        return self._gone(name, member.incarnation, member.state, recent=recent)

    def _gone(
        self, name: str, incarnation: int, state: MemberState, *, recent: bool
    ) -> Suspect | Dead:
        if recent or state is MemberState.LEFT:
            return dead_claim(name, incarnation, state, self._context.name)
        return Suspect(incarnation, name, self._context.name)
