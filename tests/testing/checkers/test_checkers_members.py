"""Tests that the checkers for incarnations, leaves and failure detection catch a broken engine."""

from __future__ import annotations

import attrs
import pytest

from tests.testing.checkers.proofs import after, breaking, nothing, notices, patch
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Dead
from trio_gossip.engine._claims import rules as claims
from trio_gossip.engine._claims.refutation import Refutation
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.engine._claims.writer import TableWriter
from trio_gossip.engine._detector.lifeguard import Lifeguard, LifeguardProbe
from trio_gossip.engine.membership._records import claimed_member, with_state
from trio_gossip.engine.membership._table import Membership
from trio_gossip.engine.membership._transitions import VERDICTS, Verdict

pytestmark = pytest.mark.long

breaks, CASES = breaking()


def ignored(monkeypatch, kind):
    """Make the engine ignore all claims of one kind."""
    for verdicts in VERDICTS.values():
        monkeypatch.setitem(verdicts, kind, (Verdict.WITNESSED, Verdict.WITNESSED))


def ended_as(monkeypatch, state, other):
    """Make the engine record ``other`` for members whose final state is ``state``."""

    def make(original):
        def write(self, member, *arguments):
            if member.state is state:
                member = with_state(member, other, member.incarnation)
            original(self, member, *arguments)

        return write

    patch(monkeypatch, TableWriter, "write", make)


# -- incarnations and states ------------------------------------------------------------


@breaks("incarnation-monotone", is_slow=True)
def proven_incarnation_decreases(monkeypatch):
    def forget(table, entry, member):
        entry.proven = member.incarnation - 1

    patch(monkeypatch, Membership, "replace", after(forget))
    return "form work"


ECHO_SECONDS = 0.2
"""Delay before a redundant claim about a member is gossiped again.

Without the delay, the resulting message storm would make a test take minutes.
"""


def accepting_equal_alive(original):
    echoed_at = {}

    def alive(self, claim, origin):
        entry = self._context.table.get(claim.name)
        if entry is None or entry is self._context.me or claim.incarnation > entry.proven:
            original(self, claim, origin)
        elif claim.incarnation == entry.member.incarnation:
            now = self._context.now
            if entry.member.state is MemberState.ALIVE:
                if now - echoed_at.get((self, claim.name), -ECHO_SECONDS) < ECHO_SECONDS:
                    return
                echoed_at[self, claim.name] = now
            self.accept(claim, origin.reason)

    return alive


@breaks("claim-order")
def alive_beats_suspect(monkeypatch):
    patch(monkeypatch, Claims, "alive", accepting_equal_alive)
    return "form split"


@breaks("no-resurrection", is_slow=True)
def a_second_dead_claim_revives(monkeypatch):
    def make(original):
        def accusation(self, claim, origin, tried=()):
            entry = self._context.table.get(claim.name)
            is_failed = entry is not None and entry.member.state is MemberState.FAILED
            if is_failed and isinstance(claim, Dead):
                member = with_state(entry.member, MemberState.ALIVE, entry.member.incarnation)
                self._context.table.replace(entry, member, now=self._context.now)
            else:
                original(self, claim, origin, tried)

        return accusation

    patch(monkeypatch, Claims, "accusation", make)
    return "form split"


@breaks("own-incarnation", is_slow=True)
def peers_raise_the_incarnation(monkeypatch):
    def make(original):
        def accept(self, claim, reason):
            raised = attrs.evolve(claim, incarnation=claim.incarnation + 5)
            original(self, raised, reason)

        return accept

    patch(monkeypatch, Claims, "accept", make)
    return "form work"


@breaks("one-content")
def meta_is_lost(monkeypatch):
    def forgetful(claim):
        return attrs.evolve(claimed_member(claim), meta=b"")

    monkeypatch.setattr(claims, "claimed_member", forgetful)
    return "form work"


@breaks("no-own-death", is_slow=True)
def death_is_accepted(monkeypatch):
    def accused(self, incarnation, origin, accusers=()):
        context = self._context
        dead = with_state(context.me.member, MemberState.SUSPECT, incarnation)
        context.table.replace(context.me, dead, now=context.now)

    monkeypatch.setattr(Refutation, "accused", accused)
    return "form isolate settle"


@breaks("refutation", is_slow=True)
def no_member_refutes(monkeypatch):
    monkeypatch.setattr(Refutation, "raise_incarnation", lambda self, incarnation: False)
    return "form isolate settle"


# -- leaves ----------------------------------------------------------------------------


@breaks("own-goodbye")
def a_failure_is_recorded_as_a_leave(monkeypatch):
    ended_as(monkeypatch, MemberState.FAILED, MemberState.LEFT)
    return "form ends"


@breaks("goodbye-believed", is_slow=True)
def a_leave_is_recorded_as_a_failure(monkeypatch):
    ended_as(monkeypatch, MemberState.LEFT, MemberState.FAILED)
    return "form ends"


@breaks("leave-is-left")
def leaves_are_ignored(monkeypatch):
    ignored(monkeypatch, "goodbye")
    return "form ends settle"


# -- detector ---------------------------------------------------------------------------


@breaks("no-false-failure", is_slow=True)
def acks_are_ignored(monkeypatch):
    monkeypatch.setattr(LifeguardProbe, "answered", nothing)
    monkeypatch.setattr(Refutation, "accused", nothing)
    return "form time"


@breaks("detection-bound")
def suspects_are_never_failed(monkeypatch):
    monkeypatch.setattr(Lifeguard, "on_timeout", nothing)
    return "form ends isolate"


@breaks("detection-bound")
def suspect_claims_are_ignored(monkeypatch):
    ignored(monkeypatch, "suspect")
    return "form ends isolate"


@pytest.mark.parametrize(("name", "break_it"), CASES)
def test_each_checker_detects_its_seeded_bug(name, break_it, monkeypatch: pytest.MonkeyPatch):
    assert notices(name, break_it, monkeypatch)
