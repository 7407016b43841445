"""Mutants of claim precedence: incarnations, refutations and address changes."""

import attrs

from tests.mutants.catalogue import mutant
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Dead
from trio_gossip.engine._claims.conflicts import Takeover
from trio_gossip.engine._claims.refutation import Refutation
from trio_gossip.engine._claims.revival import RevivalCheck
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.engine._core import Engine
from trio_gossip.engine.membership._table import Membership
from trio_gossip.engine.membership._transitions import VERDICTS, Verdict

# -- incarnations -----------------------------------------------------------------------


@mutant(
    "al8n/memberlist PR 197, inherited from memberlist: dead at 10 was ignored while incarnation 1"
    " was stored, then alive at 2 was let through",
    point=2,
)
def ignored_accusations_leave_no_evidence(patch):
    """Drop an accusation of an already dead member without recording its incarnation.

    An alive claim below that incarnation then revives the member.
    """
    patch.returns(Membership, "witness")


@mutant("slip: < instead of <= where an alive claim is compared")
def alive_at_the_same_incarnation_revives(patch):
    """Treat an alive claim at the incarnation of an accusation as newer.

    A delayed alive claim then revives a member that is suspect, has failed or has left.
    """

    def alive(original, self, claim, origin):
        entry = self._context.table.get(claim.name)
        if entry is not None and entry.member.state is not MemberState.ALIVE:
            claim = attrs.evolve(claim, incarnation=claim.incarnation + 1)
        original(self, claim, origin)

    patch.wrap(Claims, "alive", alive)


@mutant("slip: the comparison with the member's incarnation is missing in dead")
def stale_dead_claim_is_applied(patch):
    """Apply a dead claim about an earlier incarnation to the current incarnation."""

    def accusation(original, self, claim, origin, tried=()):
        entry = self._context.table.get(claim.name)
        if entry is not None and isinstance(claim, Dead) and not claim.is_goodbye:
            known = max(claim.incarnation, entry.member.incarnation)
            claim = attrs.evolve(claim, incarnation=known)
        original(self, claim, origin, tried)

    patch.wrap(Claims, "accusation", accusation)


@mutant("slip: <= instead of < where a dead claim is compared")
def dead_claim_needs_a_higher_incarnation(patch):
    """Treat a dead or leave claim at the member's current incarnation as stale.

    Verdicts then do not spread, and a member that leaves is declared failed.
    """

    for state in (MemberState.ALIVE, MemberState.SUSPECT, MemberState.FAILED):
        for kind in ("dead", "goodbye"):
            above = VERDICTS[state][kind][1]
            patch.item(VERDICTS[state], kind, (Verdict.OLD, above))


@mutant("memberlist has one dead state and tells the application of leaves alone", point=10)
def every_dead_claim_is_a_leave(patch):
    """Treat a peer's declaration of failure as the member's own leave message."""
    patch.returns(Dead, "is_goodbye", True)


# -- refutations ------------------------------------------------------------------------


@mutant("slip: the accused drops what is about itself (SWIM section 4.2 needs its answer)")
def no_refutation(patch):
    """Do not refute accusations of the local member."""
    patch.returns(Refutation, "accused")


@mutant(
    "memberlist 358 and 359: one suspicion at 2**32 - 1 makes the refutation wrap to 0",
    point=4,
)
def refutation_wraps_at_32_bits(patch):
    """Truncate the incarnation of a refutation to 32 bits.

    One forged accusation then resets a member to the lowest incarnation.
    """

    def raise_incarnation(original, self, incarnation):
        return original(self, max(1, incarnation & 0xFFFFFFFF))

    patch.wrap(Refutation, "raise_incarnation", raise_incarnation)


@mutant("slip: an alive claim about oneself is taken for an echo", point=3)
def claim_from_before_a_restart_is_not_refuted(patch):
    """Do not refute alive claims from before a restart that have a higher incarnation.

    Peers then keep the address and metadata of the previous process.
    """
    patch.returns(Refutation, "on_own_alive")


@mutant(
    "memberlist 311 and PR 345: after a mass restart, dead at 100 never reached members that were"
    " back at incarnation 1; thousands stayed out",
    point=3,
)
def a_stale_alive_is_not_answered(patch):
    """Do not send the accusation to a member that returns with a low incarnation.

    The member then never refutes it, and stays excluded.
    """
    patch.returns(RevivalCheck, "on_stale_claim")


@mutant("memberlist 311, for members whose row is gone and whose tombstone is left", point=3)
def a_reaped_member_is_not_answered(patch):
    """Ignore a stale alive claim about a reaped member, even if the member itself sent it."""

    def alive(original, self, claim, origin):
        context = self._context
        stone = context.table.tombstone(claim.name, now=context.now)
        if stone is None or claim.incarnation > stone.incarnation:
            original(self, claim, origin)

    patch.wrap(Claims, "alive", alive)


@mutant("memberlist starts at incarnation 1 in every life", point=3)
def starts_at_one_after_a_restart(patch):
    """Start every process at incarnation 1, so that restarts reuse incarnation numbers."""

    def init(original, self, config, address, *args, **kwargs):
        kwargs.pop("incarnation", None)
        original(self, config, address, *args, **kwargs)

    patch.wrap(Engine, "__init__", init)


# -- address changes --------------------------------------------------------------------


@mutant("slip: the newer incarnation wins, wherever it comes from", point=7)
def name_moves_without_a_probe(patch):
    """Accept a new address for a live member without probing the old address.

    Two processes with the same name then keep displacing each other.
    """
    patch.returns(Takeover, "must_verify", False)


@mutant("memberlist refuses another address for a name until the old record is gone", point=7)
def a_name_never_moves_while_alive(patch):
    """Reject a process that restarts at a new address until its predecessor is declared failed."""

    def verify(original, self, claim, entry, origin):
        self._context.counters.increment("takeover_refused")

    patch.wrap(Takeover, "verify", verify)


@mutant(
    "memberlist, DeadNodeReclaimTime: by default a dead record's name cannot be taken over",
    point=7,
)
def name_never_moves_until_reaped(patch):
    """Reject a new address for a failed or departed member until the member is reaped."""

    def must_verify(original, self, claim, entry, origin):
        if claim.address != entry.member.address and not entry.member.is_active:
            return True
        return original(self, claim, entry, origin)

    def verify(original, self, claim, entry, origin):
        if entry.member.is_active:
            original(self, claim, entry, origin)

    patch.wrap(Takeover, "must_verify", must_verify)
    patch.wrap(Takeover, "verify", verify)
