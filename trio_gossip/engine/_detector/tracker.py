"""What becomes of a suspect: asked in private, told to all, asked a last time, declared failed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.events import Reason
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import INCARNATION_JUMP_MAX, MemberState
from trio_gossip.codec.messages import Dead, Suspect
from trio_gossip.engine._claims.origin import OWN
from trio_gossip.engine._claims.policy import SuspicionPolicy
from trio_gossip.engine._context import DIRECT_NOTIFY_MAX
from trio_gossip.engine._detector.reprobe import Reprobe
from trio_gossip.engine._detector.suspicion import CONFIRMATIONS, GradedSuspicion, Stage
from trio_gossip.engine.membership._records import STATE_BY_NUMBER, with_state

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Record
    from trio_gossip.engine._claims.origin import Origin
    from trio_gossip.engine._claims.policy import BaseSuspicion
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._detector.probe_round import ProbeRound
    from trio_gossip.engine._detector.responder import PingResponder
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.membership._table import Entry

PRIVATE_MAX: Final = 256
"""Suspects that are asked in private at once; others are found again by later probes."""


class SuspicionTracker(SuspicionPolicy):
    """The rules for suspects of the evidence detector; ``docs/detector_rules`` has them in order.

    A suspicion begins in private: its accuser goes on asking, since most outages are over soon.
    Confirmed by a helper it is told to all, with its age. Each member computes the verdict's time
    from what the accusers found, and asks once more before it declares anything.
    """

    def __init__(
        self,
        probes: ProbeTable,
        claims: Claims,
        responder: PingResponder,
        probe_now: Callable[[Entry, int], None],
    ) -> None:
        self._context = probes.context
        self._probes = probes
        self._claims = claims
        self._responder = responder
        self._probe_now = probe_now
        """Begins an attempt to reach a member that others doubt."""
        self._private = 0
        self._reprobes: dict[str, Reprobe] = {}
        """Of each suspect."""

    @property
    def suspects(self) -> int:
        """How many members are suspected."""
        return len(self._claims.suspicions)

    def shown(self, member: Member) -> Member:
        if self._claims.is_private(member.name):
            return with_state(member, MemberState.ALIVE, member.incarnation)
        return member

    def stop(self) -> None:
        """This member leaves: it drops its private suspicions."""
        for name in [name for name in self._claims.suspicions if self._claims.is_private(name)]:
            self._claims.clear_suspicion(name, Reason.UNCONFIRMED)

    # -- what this node found itself ----------------------------------------------------

    def accuse(self, probe: ProbeRound) -> None:
        """An attempt has ended without an answer of its target."""
        context = self._context
        name = probe.target.name
        entry = context.table.get(name)
        if (
            entry is None
            or not entry.member.is_active
            or entry.member.incarnation > probe.accused
            # The name was reaped and forgotten, and began anew far below.
            or probe.accused - entry.proven > INCARNATION_JUMP_MAX
        ):
            context.counters.increment("findings_outdated")
            return
        suspicion = self._claims.suspicions.get(name)
        fresh = self._suspicion(entry, probe.accused, probe.findings, probe.silent_for)
        fresh.probed = probe.began
        fresh.tried = probe.tried()
        if (
            suspicion is not None
            or fresh.evidence is Evidence.REFUSED
            or not context.config.quiet
            or probe.accused > entry.member.incarnation
        ):
            self._claims.accusation(fresh.accusation(name, context.now), OWN, fresh.tried)
            public = self._find(name)
            public.probed = min(public.probed, probe.began)
        elif self._private >= PRIVATE_MAX:
            context.counters.increment("private_full")
        else:
            fresh.stage = Stage.PRIVATE
            self._private += 1
            self._claims.suspect_privately(fresh, entry)
            soon = context.now + context.config.quiet / 2
            context.timers.set(("suspicion", name), max(soon, fresh.started + context.config.quiet))
            self._reprobe(entry, fresh).wait(context.now + context.config.reprobe / 2)

    def backdate(self, name: str, seconds: float) -> None:
        """Nothing has been heard of a suspect for so long, as our host knows."""
        suspicion = self._find(name)
        suspicion.started = min(suspicion.started, self._context.now - seconds)
        if not suspicion.private:
            health = self._context.awareness.score
            self._arm(name, suspicion, suspicion.deadline(self._context.config, health))

    def declare_ended(self, target: Member, findings: dict[str, Evidence], began: float) -> None:
        """A process has ended, as this node saw for itself and a helper as well. It has no time to
        refute, for nobody is there; the others hear at once, with the reasons.
        """
        context = self._context
        entry = context.table.get(target.name)
        if (
            entry is None
            or not entry.member.is_active
            or entry.member.incarnation != target.incarnation
            or context.leaving
        ):
            context.counters.increment("findings_outdated")
            return
        member = entry.member
        suspicion = self._suspicion(entry, member.incarnation, findings, context.now - began)
        accusation = suspicion.accusation(member.name, context.now)
        self._claims.accusation(accusation, OWN, ("direct", "relayed", "stream"))
        suspicion = self._find(member.name)
        suspicion.probed = min(suspicion.probed, began)
        verdict = Dead(member.incarnation, member.name, context.name)
        self._claims.fail(verdict, Reason.ENDED)
        for peer in context.peers(DIRECT_NOTIFY_MAX):
            address, name = peer.member.address, peer.member.name
            context.outbox.packet(address, name, accusation, verdict, piggyback=False)
        context.skip_eager_copies(member.name)

    def _suspicion(
        self, entry: Entry, incarnation: int, found: dict[str, Evidence], age: float = 0.0
    ) -> GradedSuspicion:
        context = self._context
        # A member that took over its address is no witness, and is never asked to be one.
        others = context.table.active - 2 - context.table.aliases(entry.member)
        wanted = max(0, min(CONFIRMATIONS, others))
        first = next(iter(found))
        suspicion = GradedSuspicion(
            incarnation, context.now - age, context.now, wanted, {first: found[first]}
        )
        for name, evidence in found.items():
            suspicion.confirm(name, evidence)
        return suspicion

    def _reprobe(self, entry: Entry, suspicion: GradedSuspicion) -> Reprobe:
        reprobe = Reprobe(self._probes, self._claims, self, entry, suspicion)
        self._reprobes[entry.member.name] = reprobe
        return reprobe

    def publish(self, name: str, suspicion: GradedSuspicion) -> None:
        """Tell the cluster, with the age of the suspicion: the quiet time was not lost."""
        context = self._context
        self._private -= 1
        suspicion.stage = Stage.PUBLIC
        suspicion.received = context.now
        # Longer than the quiet time and a few rounds it can only have lived by a fault: a member
        # that believed such an age would declare at once.
        suspicion.started = max(suspicion.started, context.now - self._age_max())
        context.enqueue_broadcast(suspicion.accusation(name, context.now))
        self._arm(name, suspicion, suspicion.deadline(context.config, context.awareness.score))
        self._reprobes[name].go_public()

    def _age_max(self) -> float:
        config = self._context.config
        return config.quiet + 4 * config.rto_ceil

    def refutation_recipients(self, claim: Suspect) -> tuple[str, ...]:
        return (claim.accuser, *(name for name, _ in claim.others))

    # -- what others say ----------------------------------------------------------------

    def admitted(self, claim: Suspect, origin: Origin) -> Suspect | None:
        """Names are free, so that only known members add to an accusation; one that is failed
        here does not even begin one, nor does this node speak through others. An accuser that
        is not known may have joined just now: it may begin one, as if it had found silence.
        """
        if origin is OWN:
            return claim
        context = self._context
        known = self._claims.suspicions.get(claim.name)
        begun = known is not None and known.incarnation == claim.incarnation
        found: dict[str, int] = {}
        for name, evidence in ((claim.accuser, claim.evidence), *claim.others):
            accuser = context.table.get(name)
            if name == claim.name:
                context.counters.increment("suspect_of_itself")
            elif accuser is context.me:
                # As a helper we may have said so. It adds nothing to what we know, unless it is
                # that the process is gone.
                if not self._responder.recently_nacked(claim.name):
                    context.counters.increment("accuser_is_me")
                elif evidence == Evidence.REFUSED:
                    found[name] = evidence
            elif accuser is None and (begun or name != claim.accuser):
                context.counters.increment("accuser_unknown")
            elif accuser is None:
                found[name] = Evidence.SILENT
            elif not accuser.member.is_active:
                context.counters.increment("accuser_inactive")
            else:
                found[name] = evidence if context.config.kernel_evidence else Evidence.SILENT
        if not found:
            return None
        (first, evidence), *others = found.items()
        return attrs.evolve(claim, accuser=first, evidence=evidence, others=tuple(others))

    def start(self, claim: Suspect, entry: Entry, tried: tuple[str, ...]) -> GradedSuspicion:
        context = self._context
        found = _found(claim)
        suspicion = self._suspicion(entry, claim.incarnation, found, self._age(claim))
        suspicion.tried = tried
        if context.name not in found:
            suspicion.patience = context.rng.uniform(0.6, 1.2) * context.config.min_public
        self._arm(
            claim.name, suspicion, suspicion.deadline(context.config, context.awareness.score)
        )
        reprobe = self._reprobe(entry, suspicion)
        if context.name in found:
            reprobe.wait(context.now)
        return suspicion

    def _age(self, claim: Suspect) -> float:
        age = claim.age / 1000
        if age > self._age_max():
            self._context.counters.increment("suspect_age_capped")
        return min(age, self._age_max())

    def confirm(self, claim: Suspect, entry: Entry, tried: tuple[str, ...]) -> None:
        name = claim.name
        suspicion = self._find(name)
        suspicion.tried = tried or suspicion.tried
        if suspicion.private:
            for accuser, evidence in _found(claim).items():
                suspicion.confirm(accuser, evidence)
            self.publish(name, suspicion)
        else:
            self.add_confirmations(name, suspicion, _found(claim))

    def add_confirmations(
        self, name: str, suspicion: GradedSuspicion, found: dict[str, Evidence]
    ) -> None:
        """Note what accusers found of a public suspect, and tell others what is new of it."""
        context = self._context
        before = suspicion.evidence
        accuser = context.name in suspicion.found
        changes = [suspicion.confirm(who, evidence) for who, evidence in found.items()]
        if context.name in suspicion.found and not accuser:
            suspicion.patience = 0.0
            self._reprobes[name].wait(context.now)
        if any(changes):
            context.enqueue_broadcast(suspicion.accusation(name, context.now))
            context.counters.increment("suspicion_confirmed")
        due = suspicion.deadline(context.config, context.awareness.score)
        if suspicion.evidence is before:
            due = min(due, suspicion.due)
        self._arm(name, suspicion, due)

    def listed(self, record: Record, entry: Entry | None, origin: Origin) -> bool:
        """A live member answers, and a dead one is found out by this: no table makes this
        node an accuser of somebody it has not asked.
        """
        del origin
        state = STATE_BY_NUMBER[record.state]
        if (
            entry is None
            or entry is self._context.me
            or not entry.member.is_active
            or state is MemberState.LEFT
            or record.incarnation < entry.member.incarnation
            or record.incarnation - entry.proven > INCARNATION_JUMP_MAX
        ):
            return False
        if entry.member.state is MemberState.ALIVE:
            self._probe_now(entry, record.incarnation)
        return True

    # -- the verdict --------------------------------------------------------------------

    def _arm(self, name: str, suspicion: GradedSuspicion, due: float) -> None:
        """Set the time of the final ping, one timeout before the verdict."""
        context = self._context
        suspicion.due = due
        at = due - context.round_trips.timeout(name, context.awareness.score)
        if suspicion.stage is Stage.PUBLIC or at > context.now:
            suspicion.stage = Stage.PUBLIC
            context.timers.set(("suspicion", name), max(context.now, at))

    def expired(self, name: str) -> None:
        """Timer: the time of a stage is over."""
        context = self._context
        suspicion = self._find(name)
        if suspicion.stage is Stage.PRIVATE:
            self._reprobes[name].start_recheck()
        elif context.now < (not_before := self._trusted_at()):
            suspicion.stage = Stage.PUBLIC
            context.timers.set(("suspicion", name), not_before)
        elif suspicion.stage is Stage.PUBLIC:
            self._send_final_ping(name, suspicion)
        elif self._reprobes[name].heard >= suspicion.final:
            context.counters.increment("suspicion_extended")
            suspicion.started = context.now
            suspicion.stage = Stage.PUBLIC
            self._arm(name, suspicion, suspicion.deadline(context.config, context.awareness.score))
        else:
            self._declare(name, suspicion)

    def _trusted_at(self) -> float:
        """From when this node may judge others: not just after a stall, nor while it is cut off."""
        context = self._context
        if not context.guard.isolated:
            return context.guard.hold
        # It may be over at any moment, so that this is looked at again and again.
        return max(
            context.guard.hold, min(context.guard.trusted_at, context.now + context.config.reprobe)
        )

    def _send_final_ping(self, name: str, suspicion: GradedSuspicion) -> None:
        context = self._context
        rto = context.round_trips.timeout(name, context.awareness.score)
        # Our health may have become worse since this was computed last.
        due = suspicion.deadline(context.config, context.awareness.score)
        if due - rto > context.now + 0.001 and due > suspicion.due:
            self._arm(name, suspicion, due)
            return
        suspicion.stage, suspicion.final = Stage.FINAL_PING, context.now
        context.timers.set(("suspicion", name), max(suspicion.due, context.now + rto))
        self._reprobes[name].ping_suspect()

    def _declare(self, name: str, suspicion: GradedSuspicion) -> None:
        context = self._context
        if suspicion.confirmations < suspicion.wanted:
            context.counters.increment("suspicion_unconfirmed")
        verdict = Dead(suspicion.incarnation, name, context.name)
        self._claims.fail(verdict, Reason.SUSPICION_EXPIRED)

    def dropped(self, name: str, suspicion: BaseSuspicion) -> None:
        self._private -= suspicion.private
        self._context.timers.cancel(("suspicion", name))
        self._reprobes.pop(name).end()

    def _find(self, name: str) -> GradedSuspicion:
        suspicion = self._claims.suspicions[name]
        assert isinstance(suspicion, GradedSuspicion), "a suspicion by other rules"
        return suspicion


def _found(claim: Suspect) -> dict[str, Evidence]:
    return {
        name: Evidence(evidence)
        for name, evidence in ((claim.accuser, claim.evidence), *claim.others)
    }
