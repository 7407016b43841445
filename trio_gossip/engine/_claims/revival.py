"""Members that are said to be back are asked themselves.

Others hold a member alive that this node has declared failed. Two ways lead here. A peer's table
says alive what we hold dead at that incarnation: a partition has healed, or the peer is behind. And
hearsay says alive, above its tombstone, a member that we have reaped: perhaps it is back, perhaps
the teller was away and does not know of its end. In both cases the member itself is asked, at a low
rate, until it speaks. It answers the accusation with its own claim, at first hand; or it
acknowledges the ping, and then the hearsay is believed. So nothing is gossiped about the dead half
of a cluster, and nobody is admitted on the word of a sleeper.

The search for lost members (``repair/rejoin``) could ask these too. But it exchanges tables with
each member that answers: 30 members would heal as fast, with fifteen times as many exchanges.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from trio_gossip._model.events import Reason
from trio_gossip._model.members import MemberState
from trio_gossip._util.lru import LRUDict
from trio_gossip.engine._probe import RESERVED, Probe
from trio_gossip.engine.membership._records import claimed_member

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Alive, Claim
    from trio_gossip.engine._claims.admission import Admission
    from trio_gossip.engine._claims.builder import ClaimBuilder
    from trio_gossip.engine._claims.origin import Origin
    from trio_gossip.engine._probe import ProbeTable, Way
    from trio_gossip.engine.membership._table import Tombstone

ASKED_MAX: Final = 4096
"""Buried members that are asked at once whether they are back; further ones are asked when the next
exchange tells of them."""

TRIES: Final = 4
"""Packets to each buried member; at 25 % loss one of 250 members gets none. Without an answer it
stays buried until the next exchange tells of it."""

RETRY_SECONDS: Final = 0.5
"""Seconds between two of them."""

BY_STREAM: Final = 2
"""With which of them a stream is opened as well to a member that was here for a moment only:
perhaps no datagrams pass."""

PACE: Final = 0.05
"""Seconds between two batches."""

BATCH: Final = 10
"""Packets of a batch: 200 a second, whatever the size of the lost half."""

BACK_MAX: Final = 4096
"""Returned members that are remembered. Beyond it the oldest return is forgotten: what that member
tells of strangers is believed at once."""

BRIEF_SECONDS: Final = 60.0
"""A member that fails so soon after it has appeared may be able to call others while nobody can
call it. That process has to answer before it counts as alive once more."""

AWAY_SECONDS: Final = 30.0
"""Seconds for which a member that is back may spread stale news: its rumours and its table are from
before."""


class _RevivalProbe(Probe):
    """One member that may be back.

    Attributes:
        held: what it has to refute.
        claim, names, reason: the hearsay that is believed when it answers, and where it came from.
    """

    def __init__(
        self,
        probes: ProbeTable,
        name: str,
        address: Address,
        held: Claim | None,
        on_ack: Callable[[_RevivalProbe], None],
    ) -> None:
        super().__init__(probes, name, address, RESERVED)
        self._on_ack = on_ack
        self.held = held
        self.claim: Alive | None = None
        self.names: tuple[str, ...] = ()
        self.reason = Reason.SYNCED
        self.tries = 0
        self.due = self.began

    def answered(self, way: Way) -> None:
        self._on_ack(self)


class RevivalCheck:
    """Asks members that may be back, and notes those that are."""

    def __init__(
        self,
        probes: ProbeTable,
        admission: Admission,
        known: ClaimBuilder,
        accept: Callable[[Alive, Reason], None],
    ) -> None:
        self._context = probes.context
        self._probes = probes
        self._known = known
        self._accept = accept
        self._admission = admission
        self._pending: OrderedDict[str, _RevivalProbe] = OrderedDict()
        self._returned: LRUDict[str, float] = LRUDict()
        self._appeared: LRUDict[str, float] = LRUDict()
        self._short_lived: LRUDict[str, int] = LRUDict()
        """Members that were here for a moment only, and their lives."""
        self._next = -math.inf

    def __contains__(self, name: str) -> bool:
        """True while ``name`` is asked whether it is there."""
        return name in self._pending

    def __len__(self) -> int:
        return len(self._pending)

    # -- what is said of the buried -----------------------------------------------------

    def on_stale_claim(self, claim: Alive, address: Address, origin: Origin) -> None:
        """Old news of a member that was last at this address. If it comes from the member itself,
        restarted with a low incarnation, it must hear what is held against it, or it stays out for
        ever. If a peer's table has it, the member is asked.
        """
        held = self._known.claim_to_refute(claim.name)
        assert held is not None, "old news of nobody"
        if origin.address == claim.address:
            origin.answer(self._context, claim.name, held)
        elif origin.reason is Reason.SYNCED and address == claim.address:
            self.ask(held, address)

    def must_verify(self, claim: Alive, stone: Tombstone | None, origin: Origin) -> bool:
        """True for hearsay of a newcomer that may be long gone: an exchange brought it, and we
        have reaped the name; or the teller was away itself.
        """
        if stone is not None and self.has_to_answer(claim, stone.state, origin):
            return True
        if origin.address == claim.address:
            return False
        if stone is not None and self.is_from_elsewhere(claim, origin):
            return True
        if origin.peer == claim.name:
            return False
        if stone is not None and origin.reason is Reason.SYNCED:
            return True
        sender = origin.peer
        if origin.address is not None:
            sender = self._context.table.name_at(origin.address)
        back = self._returned.get(sender) if sender is not None else None
        return back is not None and self._context.now - back < AWAY_SECONDS

    def is_from_elsewhere(self, claim: Alive, origin: Origin) -> bool:
        """True when a member says itself where it is, and says so from another place. Perhaps its
        host has another address by now, and nobody can reach it where it believes to be.
        """
        if origin.peer == claim.name:
            return origin.host != claim.address.host
        source = origin.address
        return source not in (None, claim.address) and not self._context.table.knows_address(source)

    def has_to_answer(self, claim: Alive, state: MemberState, origin: Origin) -> bool:
        """True for a process that failed when it had been here for a moment only, unless we have
        called it. Else one that nobody can call would join and fail for ever.
        """
        if state is not MemberState.FAILED or not claim.life:
            return False
        is_reached = origin.called and origin.is_of(claim)
        return self._short_lived.get(claim.name) == claim.life and not is_reached

    def verify(self, claim: Alive, stone: Tombstone | None, origin: Origin) -> None:
        """Ask the member before the claim is believed."""
        held = None
        if stone is not None and stone.state is MemberState.FAILED:
            held = self._known.claim_to_refute(claim.name)
        probe = self._pending.get(claim.name)
        if probe is None:
            probe = self._start(claim.name, claim.address, held)
        if probe is not None and (
            probe.claim is None or probe.claim.incarnation < claim.incarnation
        ):
            if probe.address != claim.address:
                probe.end()  # an answer from the address before says nothing of this one
            probe.claim = claim
            probe.address = claim.address
            probe.names = origin.vouches_for(claim.name)
            probe.reason = origin.reason

    def ask(self, held: Claim, address: Address) -> None:
        """Tell a member what is held against it, until it speaks up or was told often enough."""
        if held.name not in self._pending:
            self._start(held.name, address, held)

    def _start(self, name: str, address: Address, held: Claim | None) -> _RevivalProbe | None:
        context = self._context
        if len(self._pending) >= ASKED_MAX:
            context.counters.increment("returns_full")
            return None
        probe = self._pending[name] = _RevivalProbe(
            self._probes, name, address, held, self._answered
        )
        self._pending.move_to_end(name, last=False)
        soon = max(context.now, self._next)
        if context.timers.deadline(("returns", 0)) > soon:
            context.timers.set(("returns", 0), soon)
        return probe

    # -- asking -------------------------------------------------------------------------

    def tick(self) -> None:
        """Timer: ask the next few, and first those that were not asked yet."""
        context = self._context
        self._next = context.now + PACE
        for _ in range(min(BATCH, len(self._pending))):
            name, probe = next(iter(self._pending.items()))
            if probe.due > context.now:
                break
            entry = context.table.get(name)
            if entry is not None and entry.member.is_active:
                self._drop(name)
            elif probe.tries == TRIES:
                self._drop(name)
                context.counters.increment("return_unanswered")
                if name in self._short_lived and entry is not None:
                    text = f"{name} calls others and does not answer at {probe.address}"
                    context.outbox.remark("deaf", f"{text}, so that it stays failed")
            else:
                self._send(name, probe)
        if self._pending:
            first = next(iter(self._pending.values()))
            context.timers.set(("returns", 0), max(first.due, self._next))

    def _send(self, name: str, probe: _RevivalProbe) -> None:
        context = self._context
        probe.tries += 1
        probe.due = context.now + RETRY_SECONDS
        self._pending.move_to_end(name)
        if probe.claim is not None and probe.tries == BY_STREAM and name in self._short_lived:
            probe.dial(claimed_member(probe.claim), TRIES * RETRY_SECONDS)
        probe.ping(probe.held)

    def _answered(self, probe: _RevivalProbe) -> None:
        """It is there, wherever its packets come from. Whether its own claim found room beside the
        ack, the table tells.
        """
        context, name, claim = self._context, probe.name, probe.claim
        if claim is None:
            return  # without hearsay only its own claim says at which incarnation it is
        self._drop(name)
        entry = context.table.get(name)
        if entry is not None and (
            entry.member.state is MemberState.ALIVE or claim.incarnation <= entry.proven
        ):
            return
        stone = context.table.tombstone(name, now=context.now)
        if stone is not None and claim.incarnation <= stone.incarnation:
            return
        if self._admission.admits(claim, entry, probe.names):
            context.counters.increment("return_verified")
            self._accept(claim, probe.reason)

    def _drop(self, name: str) -> None:
        self._pending.pop(name).end()

    def clear(self) -> None:
        """Ask nobody any more; those that came back stay remembered."""
        for name in list(self._pending):
            self._drop(name)
        self._context.timers.cancel(("returns", 0))

    # -- those that are back ------------------------------------------------------------

    def member_changed(self, member: Member, was: MemberState | None) -> None:
        """Note who comes, who comes back, and who fails as soon as it has come."""
        now, name = self._context.now, member.name
        if member.is_active:
            self._appeared.put(name, now, BACK_MAX)
            if was is MemberState.FAILED:
                self._returned.put(name, now, BACK_MAX)
                if name in self._pending:
                    self._drop(name)
        elif member.state is MemberState.FAILED:
            if now - self._appeared.get(name, -math.inf) < BRIEF_SECONDS:
                self._short_lived.put(name, member.life, BACK_MAX)
            else:
                self._short_lived.pop(name, None)
