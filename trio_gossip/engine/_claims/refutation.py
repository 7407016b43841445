"""What this member says when others are wrong about it."""

from __future__ import annotations

import math
from itertools import islice
from typing import TYPE_CHECKING, Final

from trio_gossip._model.events import NameConflict
from trio_gossip._model.members import Member, MemberState
from trio_gossip._util.lru import LRUDict
from trio_gossip.engine.membership._records import (
    describes_same_process,
    is_different_process,
    with_state,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip._model.addresses import Address
    from trio_gossip.codec.messages import Alive, Conflict, Dead
    from trio_gossip.engine._claims.origin import Origin
    from trio_gossip.engine._context import Context

CONFLICT_QUIET: Final = 60.0
"""Seconds during which one other claimant of a name makes no second event."""

ACCUSERS_TOLD: Final = 4
"""Accusers that get a refutation directly; the others hear it by gossip."""

CONFLICTS_MAX: Final = 64
"""Name conflicts that were reported in the last minute. With as many, further ones are not
reported."""


class Refutation:
    """Raises this member's incarnation above whatever is held against it."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._next_refutation = -math.inf
        self._next_health_penalty = -math.inf
        self._reported: LRUDict[tuple[str, Address], float] = LRUDict()

    def accused(self, incarnation: int, origin: Origin, accusers: Iterable[str] = ()) -> None:
        """Somebody suspects this member or says that it is dead. ``accusers`` hear from us
        directly: it is they who would declare us failed.
        """
        context = self._context
        mine = context.me.member
        if context.leaving or mine.state is MemberState.LEFT:
            return
        if incarnation < mine.incarnation:
            # An old accusation: the refutation has not reached that member yet.
            context.counters.increment("accusation_stale")
            origin.answer(context, None, context.own_claim())
            return
        if self.raise_incarnation(incarnation + 1):
            context.counters.increment("refuted")
            self._worsen_health()
            origin.answer(context, None, context.own_claim())
            self._send_claims(accusers, besides=origin.address)

    def declared_failed(self, claim: Dead) -> None:
        """For a person: if this goes on, it is the address that is wrong."""
        context = self._context
        if not context.leaving and claim.accuser != context.name:  # its former life left
            reason = f"no answer from {context.me.member.address}"
            if context.now < context.guard.hold:
                reason = f"this process stood still for {context.guard.stall:.1f} s"
            text = f"{claim.accuser} has declared this member failed: {reason}"
            context.outbox.remark("declared failed", text)

    def _worsen_health(self) -> None:
        """A member that has to refute may be slow itself. Once for each probe, whose answer takes
        it back: a peer that accuses all members without end would otherwise have them all wait for
        the dead.
        """
        context = self._context
        if context.now >= self._next_health_penalty:
            context.awareness.apply(+1)
            if context.config.detector != "memberlist":
                self._next_health_penalty = context.now + context.config.scan_interval

    def _send_claims(self, accusers: Iterable[str], *, besides: Address | None) -> None:
        context = self._context
        for name in islice(accusers, ACCUSERS_TOLD):
            entry = context.table.get(name)
            if entry is None or entry is context.me or entry.member.address == besides:
                continue
            if entry.member.is_active and context.spend_answer():
                context.outbox.packet(entry.member.address, name, context.own_claim())

    def on_own_alive(self, claim: Alive, origin: Origin) -> None:
        """Somebody passes on an alive message of this name: an echo, an older life, or a twin."""
        context = self._context
        mine = context.me.member
        if (
            context.leaving
            or mine.state is MemberState.LEFT
            or claim.incarnation < mine.incarnation
        ):
            return
        if claim.incarnation == mine.incarnation and describes_same_process(claim, mine):
            return
        # A former life of this name with as high an incarnation must be outbid, or nobody believes
        # this one. The members that hold the other address find out whether it was a former life or
        # is a live twin; a twin is reported by `conflict`. No direct answer, and not in a hurry:
        # two twins would outbid each other as fast as the network is.
        if context.now >= self._next_refutation and self.raise_incarnation(claim.incarnation + 1):
            self._next_refutation = context.now + context.config.gossip_interval
            context.counters.increment("refuted")
            if is_different_process(claim, mine):  # which may have numbered its broadcasts further
                context.epoch = context.me.member.incarnation

    def raise_incarnation(self, incarnation: int) -> bool:
        """Announce this member at ``incarnation``; False beyond the last one there is, or when
        one packet makes us do it too often.
        """
        context = self._context
        if incarnation > context.traits.incarnation_max:
            context.counters.increment("incarnation_exhausted")
            return False
        if not context.spend_answer():
            return False
        mine = context.me.member
        if incarnation > mine.incarnation + 1:
            # A former life of this name reached a higher incarnation. If a member remembers the
            # broadcasts of that life, it must not take ours for repeats.
            context.epoch = incarnation
        self.announce(with_state(mine, MemberState.ALIVE, incarnation))
        return True

    def announce(self, member: Member) -> None:
        """Make ``member`` the truth about this member and tell everybody."""
        context = self._context
        context.table.replace(context.me, member, now=context.now)
        context.enqueue_broadcast(context.own_claim())

    def conflict(self, message: Conflict, source: Address) -> None:
        """A member found that this name is claimed at two addresses that both answer."""
        context = self._context
        mine = context.me.member
        known = context.table.knows_address(source)
        if message.name != context.name or context.leaving or not known:
            context.counters.increment("conflict_ignored")
            return
        other = message.other if message.holder == mine.address else message.holder
        if other != mine.address:
            context.is_duplicate = message.holder != mine.address
            self.report(mine, other, message.holder)

    def met(self, address: Address) -> None:
        """Somebody at ``address`` exchanges tables with us under our name: a twin, unless it is
        ourselves. There may be no third member to find that out.
        """
        mine = self._context.me.member
        if address != mine.address:
            self.report(mine, address, None)

    def report(self, existing: Member, other: Address, holder: Address | None) -> None:
        """Tell the application of a conflict, once in a while for each claimant."""
        context = self._context
        key = (existing.name, other)
        reported, since = self._reported, context.now - CONFLICT_QUIET
        if reported.get(key, -math.inf) > since:
            return
        if len(reported) >= CONFLICTS_MAX and next(iter(reported.values())) > since:
            context.counters.increment("conflict_ignored")
            return
        reported.put(key, context.now, CONFLICTS_MAX)
        context.counters.increment("name_conflict")
        context.outbox.notify(NameConflict(existing, other, holder))
