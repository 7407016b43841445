"""Conversion of table entries and tombstones into claims, for other members or for the subject.

The results are ordinary claims, to which the receiver applies the usual rules.
:meth:`ClaimBuilder.current_claim` never reveals a private suspicion, and reports an old or withheld
failure only as a suspicion, so that a healed partition does not make live members fail.
"""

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
"""Seconds for which a failure is reported to peers as a failure. After that it is reported as a
suspicion, because the peer may come from the other side of a partition, where the member is alive.
"""


class ClaimBuilder:
    """A builder of claims from this member's table entries and tombstones."""

    __slots__ = ("_context", "_suspicions")

    def __init__(self, context: Context, suspicions: Mapping[str, BaseSuspicion]) -> None:
        self._context = context
        self._suspicions = suspicions

    def claim_to_refute(self, name: str) -> Alive | Suspect | Dead | None:
        """Return the claim that makes a member raise its incarnation, or None if it is unknown.

        A member refutes any accusation at or above its own incarnation. The accusation uses the
        entry's ``proven`` incarnation, because the refutation must exceed that to be accepted here.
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
        """Return the claim that describes a member's state, or None if the member is unknown."""
        context = self._context
        entry = context.table.get(name)
        if entry is None:
            stone = context.table.tombstone(name, now=context.now)
            if stone is None:
                return None
            return self._gone(name, stone.incarnation, stone.state, is_certain=False)
        member = entry.member
        if member.state is MemberState.ALIVE:
            return claim_of(member)
        if member.state is MemberState.SUSPECT:
            suspicion = self._suspicions[name]
            if suspicion.private:
                # The member's own alive claim, at the incarnation that it announced.
                return claim_of(member)
            # Never report a public suspect as alive: the accusation may be at a higher incarnation,
            # for which we have not seen the member's own alive claim.
            return suspicion.accusation(name, context.now)
        is_recent = context.now - entry.changed_at <= DEATH_SECONDS
        is_certain = is_recent and not context.withheld.covers(name, member.incarnation)
        return self._gone(name, member.incarnation, member.state, is_certain=is_certain)

    def _gone(
        self, name: str, incarnation: int, state: MemberState, *, is_certain: bool
    ) -> Suspect | Dead:
        if is_certain or state is MemberState.LEFT:
            return dead_claim(name, incarnation, state, self._context.name)
        return Suspect(incarnation, name, self._context.name)
