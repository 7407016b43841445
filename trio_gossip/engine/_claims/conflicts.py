"""One name at two addresses: which process has it?

A name turns up at a new address while the old one counts as alive. A restarted pod, or two
processes with one name? Ask the old address. Silence: the name has moved, and the news says who
checked, so that not every member has to ask again. An answer: a conflict, and both claimants hear
of it. memberlist refuses the new address until the old record is reaped.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.events import Reason
from trio_gossip._util.lru import LRUDict
from trio_gossip.codec.messages import Conflict
from trio_gossip.engine._probe import SimpleProbe
from trio_gossip.engine.membership._records import claim_of, claimed_member

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Alive, Record
    from trio_gossip.engine._claims.admission import Admission
    from trio_gossip.engine._claims.origin import Origin
    from trio_gossip.engine._claims.refutation import Refutation
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.membership._table import Entry

PENDING_MAX: Final = 64
"""Moved names that are verified at once; further ones come again with the next exchange. Of
verdicts as many are remembered, and the oldest is forgotten."""

PINGS: Final = 3
"""Pings of the other address, spread over the time that it has."""

TAKE_BACK_SECONDS: Final = 10.0
"""Seconds for which a member may go back to where it was, if it moved without a question of ours.
A member that was only said to be dead or elsewhere speaks up long before."""

MOVES_MAX: Final = 4096
"""Members that moved without a question of ours and are remembered. The oldest is forgotten: if it
goes back to where it was, it is verified."""

VERDICT_QUIET: Final = 10.0
"""Seconds for which a conflict that was found is not looked into again."""


@attrs.define
class _Pending:
    claim: Alive
    names: tuple[str, ...]
    old: Address
    may_announce: bool
    probe: SimpleProbe


class Takeover:
    """Verifies the old address of a name before a new one is believed.

    Args:
        askings: leads the answers here.
        admission: the rules for being in the table.
        refutation: tells of conflicts.
        accept: believes a claim.
        ask: exchanges tables with an address.
    """

    def __init__(
        self,
        probes: ProbeTable,
        admission: Admission,
        refutation: Refutation,
        *,
        accept: Callable[[Alive, Reason], None],
        ask: Callable[[Address, str], None],
    ) -> None:
        self._context = probes.context
        self._probes = probes
        self._accept = accept
        self._push_pull = ask
        self._admission = admission
        self._refutation = refutation
        self._pending: dict[str, _Pending] = {}
        self._verdicts: LRUDict[tuple[str, Address], float] = LRUDict()
        self._unverified_moves: LRUDict[str, tuple[Address, float]] = LRUDict()
        """Where members were that have moved without a question, and when they did."""

    def must_verify(self, claim: Alive, entry: Entry, origin: Origin) -> bool:
        """True when the claim moves a live member, unless a member that has checked says so
        itself: at second hand anybody could name a voucher.
        """
        member = entry.member
        if claim.address == member.address or not member.is_active or self._is_moving_back(claim):
            return False
        if origin.is_of(member) and claim.life == member.life:
            return False  # the same process says so itself, on the host where it was before
        voucher = self._context.table.get(claim.vouched_by) if claim.vouched_by else None
        return (
            voucher is None
            or not voucher.member.is_active
            or voucher is entry
            or voucher.member.address != origin.address
        )

    def _is_moving_back(self, claim: Alive) -> bool:
        former, moved = self._unverified_moves.get(claim.name, (None, -math.inf))
        return former == claim.address and self._context.now - moved < TAKE_BACK_SECONDS

    def record_unverified_move(self, claim: Alive, old: Address) -> None:
        """A claim is believed, of which the old address was not asked here."""
        if claim.address == old:
            return
        if not self._is_moving_back(claim):
            self._unverified_moves.put(claim.name, (old, self._context.now), MOVES_MAX)
        else:
            del self._unverified_moves[claim.name]

    def verify(self, claim: Alive, entry: Entry, origin: Origin) -> None:
        """Begin to ask the old address, unless that is being done or was done just now."""
        context = self._context
        verdict = self._verdicts.get((claim.name, claim.address))
        if verdict is not None and context.now - verdict < VERDICT_QUIET:
            context.counters.increment("takeover_refused")
            return
        pending = self._pending.get(claim.name)
        if pending is not None and pending.old != entry.member.address:
            # Somebody else's check has moved it meanwhile: what we asked was the address before.
            self.forget(claim.name)
        elif pending is not None:
            if claim.incarnation > pending.claim.incarnation:
                pending.claim = claim
                pending.names = origin.vouches_for(claim.name)
                pending.may_announce = self._may_notify(claim, pending.old, origin)
            return
        if len(self._pending) >= PENDING_MAX:
            context.counters.increment("takeover_full")
            return
        may_announce = self._may_notify(claim, entry.member.address, origin)
        self._start(claim, origin.vouches_for(claim.name), entry.member, may_announce=may_announce)

    def _start(
        self, claim: Alive, names: tuple[str, ...], old: Member, *, may_announce: bool
    ) -> None:
        probe = SimpleProbe(self._probes, old.name, old.address)
        self._pending[old.name] = _Pending(claim, names, old.address, may_announce, probe)
        seconds = self._context.config.probe_timeout
        probe.dial(old, seconds)
        probe.start(partial(self._probe_ended, old.name), seconds, PINGS)

    def _may_notify(self, claim: Alive, old: Address, origin: Origin) -> bool:
        """True when a verdict may be sent to the claimant, who is a stranger: it has a stream
        with us from that host, or it sent us at least as many bytes itself.
        """
        if origin.host == claim.address.host:
            return True
        message = Conflict(claim.name, old, claim.address)
        return origin.address == claim.address and self._context.spend_allowance(message)

    def forget(self, name: str) -> None:
        """The row of ``name`` is gone."""
        if name in self._pending:
            self._pending.pop(name).probe.end()

    def clear(self) -> None:
        """Forget everything that is being verified."""
        for name in list(self._pending):
            self.forget(name)

    def _probe_ended(self, name: str, has_answered: bool) -> None:
        pending, entry = self._pending.pop(name), self._context.table.get(name)
        assert entry is not None, "a name was verified after its row had gone"
        (self._answered if has_answered else self._silent)(pending, entry)

    def _silent(self, pending: _Pending, entry: Entry) -> None:
        context, claim = self._context, pending.claim
        if claim.incarnation <= entry.proven:
            return  # the member has spoken up meanwhile
        if self._is_elsewhere(pending, entry):
            self._start(claim, pending.names, entry.member, may_announce=pending.may_announce)
            return
        if not self._admission.admits(claim, entry, pending.names):
            return
        context.counters.increment("takeover_accepted")
        self.record_unverified_move(
            claim, entry.member.address
        )  # as all others note it, which believe us
        self._accept(attrs.evolve(claim, vouched_by=context.name), Reason.TAKEOVER)

    @staticmethod
    def _is_elsewhere(pending: _Pending, entry: Entry) -> bool:
        """True when the row is by now at a third address, which nobody has asked yet."""
        member = entry.member
        return member.is_active and member.address not in (pending.old, pending.claim.address)

    def _answered(self, pending: _Pending, entry: Entry) -> None:
        context, claim, name = self._context, pending.claim, pending.claim.name
        if entry.member.address != pending.old:
            if claim.incarnation > entry.proven and self._is_elsewhere(pending, entry):
                self._start(claim, pending.names, entry.member, may_announce=pending.may_announce)
            return
        is_new = (name, claim.address) not in self._verdicts
        self._verdicts.put((name, claim.address), context.now, PENDING_MAX)
        if is_new and claim.life and claim.life == entry.member.life:
            # Perhaps one process at two addresses of its host: it says itself where it is.
            self._push_pull(pending.old, name)
            return
        context.counters.increment("takeover_refused")
        holder = entry.member.address
        self._refutation.report(entry.member, claim.address, holder)
        message = Conflict(name, holder, claim.address)
        context.outbox.packet(holder, name, message)
        if pending.may_announce:
            context.outbox.packet(claim.address, name, message, piggyback=False)


NAME_CHECK_SECONDS: Final = 1.5
"""Seconds for which a process that joins waits for another one that may have its name."""


class NameCheck:
    """Asks, for a process that joins, whether its name is taken: others say that a member of this
    name is alive elsewhere. Perhaps that was this member before it was restarted.
    """

    def __init__(self, probes: ProbeTable) -> None:
        self._probes = probes
        self._probing: set[Address] = set()

    def ask(self, record: Record, done: Callable[[bool], None]) -> None:
        """Call ``done`` with whether somebody answers there to our name."""
        at = record.address
        if at in self._probing:
            done(False)  # another seed has told of it, and the join by that one hears
            return

        def probe_ended(is_taken: bool) -> None:
            self._probing.remove(at)
            done(is_taken)

        self._probing.add(at)
        probe = SimpleProbe(self._probes, record.name, at)
        probe.dial(claimed_member(claim_of(record)), NAME_CHECK_SECONDS)
        probe.start(probe_ended, NAME_CHECK_SECONDS, PINGS)
