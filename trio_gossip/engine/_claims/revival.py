"""Revival check: probe a member that is reported alive after it has failed or been reaped here.

SWIM accepts any alive claim with a higher incarnation and ignores the rest. That is not enough in
two cases:

- A peer's table lists a member as alive at the incarnation at which it failed here. Either a
  partition has healed, or the peer is out of date.
- A second-hand claim lists a reaped member as alive above its tombstone. Either the member is back,
  or the sender was away and missed the failure.

In both cases the member itself is pinged, at a limited rate. Either it refutes the attached
accusation with a first-hand claim, or it acks, and then the second-hand claim is accepted. So
nothing is gossiped about the dead half of a cluster, and a member that wakes up with a stale table
cannot resurrect dead members. With the setting ``quorum``, a relayed ack counts too.

The search for lost members (``_anti_entropy/rejoin.py``) could cover these members too, but it runs
a push/pull with each member that responds. A cluster of 30 would heal equally fast, with fifteen
times as many push/pulls.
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
    from trio_gossip.engine._claims.origin import ClaimOrigin
    from trio_gossip.engine._probe import AckPath, ProbeTable
    from trio_gossip.engine.membership._table import Tombstone

ASKED_MAX: Final = 4096
"""Maximum number of failed or reaped members that are checked concurrently. Further members are
checked when a later push/pull reports them.
"""

TRIES: Final = 4
"""Number of pings to each member. At 25 % packet loss, about one member in 250 receives none of
them. A member that does not respond stays failed or reaped until a push/pull reports it again.
"""

RETRY_SECONDS: Final = 0.5
"""Seconds between two pings to the same member."""

BY_STREAM: Final = 2
"""The ping, counted from 1, that is accompanied by a stream ping if the member failed soon after it
joined. Datagrams to such a member may be blocked.
"""

PACE: Final = 0.05
"""Seconds between two batches of pings."""

BATCH: Final = 10
"""Number of pings per batch. This gives 200 per second, however many members were lost."""

BACK_MAX: Final = 4096
"""Maximum number of recently returned members that are remembered. The oldest is forgotten first,
and its claims about unknown members are then accepted without a check. The same limit applies to
recently joined or suspected members, and to members that failed soon after joining.
"""

BRIEF_SECONDS: Final = 60.0
"""Seconds after joining within which a failure suggests one-way connectivity: the member can reach
others, but they cannot reach it. That process must ack a probe before it is accepted again.
"""

AWAY_SECONDS: Final = 30.0
"""Seconds after a member's return during which its verdicts and its claims about unknown members
are checked, because its gossip queue and its table may date from before its absence.
"""


class _RevivalProbe(Probe):
    """The probe of one member that may have returned.

    Attributes:
        held: The claim that the member must refute, if any.
        claim, names, reason: The alive claim to accept if the member acks, and its provenance.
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

    def answered(self, path: AckPath) -> None:
        self._on_ack(self)


class RevivalCheck:
    """The component that probes members that may have returned, and tracks recent returns."""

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
        """The ``life`` of each member that failed soon after it joined, by name."""
        self._next = -math.inf

    # -- claims about failed and reaped members -----------------------------------------

    def on_stale_claim(self, claim: Alive, address: Address, origin: ClaimOrigin) -> None:
        """Handle a stale alive claim about a member that was last known at ``address``.

        If the claim comes from the member itself, it has probably restarted with a low incarnation.
        It is sent the claim to refute, or it could never rejoin. If the claim comes from a peer's
        table, the member is probed.
        """
        held = self._known.claim_to_refute(claim.name)
        assert held is not None, "a stale claim has neither an entry nor a tombstone"
        if origin.address == claim.address:
            origin.answer(self._context, claim.name, held)
        elif origin.reason is Reason.SYNCED and address == claim.address:
            self.ask(held, address)

    def must_verify(self, claim: Alive, stone: Tombstone | None, origin: ClaimOrigin) -> bool:
        """Return whether an alive claim about a member without an entry must be checked first.

        A second-hand claim may describe a member that is long gone. It is checked if it comes from
        a push/pull and the name has a tombstone, or if its sender has just returned itself. A
        reaped member is also checked if it may be unreachable; see :meth:`has_to_answer` and
        :meth:`is_from_elsewhere`.
        """
        if stone is not None and self.has_to_answer(claim, stone.state, origin):
            return True
        if origin.address == claim.address:
            return False  # First-hand, in a packet from the address that it claims.
        # A name without a tombstone has no failure on record, so it gets the benefit of the doubt.
        # If it is unreachable it fails, and the check then keeps it from returning again and again.
        if stone is not None and self.is_from_elsewhere(claim, origin):
            return True
        if origin.peer == claim.name:
            return False  # First-hand, on a stream.
        # A table lists a dead member for as long as its owner has missed the failure. Gossip is
        # sent only a few times, so it is recent unless its sender was away, which is checked next.
        if stone is not None and origin.reason is Reason.SYNCED:
            return True
        sender = origin.peer
        if origin.address is not None:
            sender = self._context.table.name_at(origin.address)
        return sender is not None and self.has_just_returned(sender)

    def is_from_elsewhere(self, claim: Alive, origin: ClaimOrigin) -> bool:
        """Return whether a member seems to send its own claim from an address other than it claims.

        Its host's address may have changed, leaving it unreachable at the address that it
        advertises.
        """
        if origin.peer == claim.name:
            return origin.host != claim.address.host
        source = origin.address
        return source not in (None, claim.address) and not self._context.table.knows_address(source)

    def has_to_answer(self, claim: Alive, state: MemberState, origin: ClaimOrigin) -> bool:
        """Return whether the claim is from a process that failed soon after it joined.

        Such a process must ack a probe, unless the claim arrived on a stream that we opened to it.
        Otherwise an unreachable process would join and fail in an endless cycle.
        """
        if state is not MemberState.FAILED or not claim.life:
            return False
        is_reached = origin.called and origin.is_of(claim)
        return self._short_lived.get(claim.name) == claim.life and not is_reached

    def verify(self, claim: Alive, stone: Tombstone | None, origin: ClaimOrigin) -> None:
        """Probe the member, and accept the claim if it acks."""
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
                # An ack from the previous address would prove nothing about the new address.
                probe.end()
            probe.claim = claim
            probe.address = claim.address
            probe.names = origin.vouches_for(claim.name)
            probe.reason = origin.reason

    def ask(self, held: Claim, address: Address) -> None:
        """Send a member the claim to refute, until it refutes or ``TRIES`` pings have been sent."""
        if held.name not in self._pending:
            self._start(held.name, address, held)

    def _start(self, name: str, address: Address, held: Claim | None) -> _RevivalProbe | None:
        context = self._context
        if len(self._pending) >= ASKED_MAX:
            context.counters.increment("returns_full")
            return None
        probe = _RevivalProbe(self._probes, name, address, held, self._answered)
        self._pending[name] = probe
        self._pending.move_to_end(name, last=False)
        soon = max(context.now, self._next)
        if context.timers.deadline(("returns", 0)) > soon:
            context.timers.set(("returns", 0), soon)
        return probe

    # -- probing ------------------------------------------------------------------------

    def tick(self) -> None:
        """Send the next batch of pings, starting with members not yet pinged (timer callback)."""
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
                    # The report may also be old news from the other side of a partition.
                    text = f"{name} is reported alive, but does not answer at {probe.address}"
                    context.outbox.remark("deaf", f"{text}, so it stays failed")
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
        if probe.claim is not None and context.config.quorum:
            self._ping_indirect(probe, claimed_member(probe.claim))

    def _ping_indirect(self, probe: _RevivalProbe, member: Member) -> None:
        """Probe through others: a member that they reach may serve, so ``flush`` must know it."""
        context = self._context
        # Neighbours come last, because a cut link between two hosts stops their pings too.
        neighbours = [
            entry.member.name
            for entry in context.table
            if not context.is_remote(entry.member.address)
        ]
        intermediaries = context.peers(context.config.helpers, besides=member, after=neighbours)
        probe.ping_indirect(intermediaries, TRIES * RETRY_SECONDS, piggyback=False)

    def _answered(self, probe: _RevivalProbe) -> None:
        """Handle an ack, which proves that the member is alive whatever its source address.

        The member's own claim may have arrived with the ack, if the byte allowance covered both.
        The stored claim is therefore applied only if it is still newer than the table.
        """
        context = self._context
        name = probe.name
        claim = probe.claim
        if claim is None:
            # There is no stored claim, so only the member's refutation can give its incarnation.
            return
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
        """Cancel all checks, but keep the record of recent returns."""
        for name in list(self._pending):
            self._drop(name)
        self._context.timers.cancel(("returns", 0))

    # -- recent returns -----------------------------------------------------------------

    def has_just_returned(self, name: str) -> bool:
        """Return whether a failed member became active within the last ``AWAY_SECONDS``."""
        return self._context.now - self._returned.get(name, -math.inf) < AWAY_SECONDS

    def member_changed(self, member: Member, was: MemberState | None) -> None:
        """Record joins, returns, and failures that occur soon after a join."""
        now = self._context.now
        name = member.name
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
