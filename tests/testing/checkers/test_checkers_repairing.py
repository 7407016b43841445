"""Tests that the checkers for anti-entropy and ordered broadcasts detect a broken engine."""

from __future__ import annotations

import pytest

from tests.mutants import CATALOGUE
from tests.testing.checkers.proofs import breaking, notices, patch
from tests.testing.simulation.broadcasts import clustered, send_broadcasts
from trio_gossip.engine._anti_entropy.summaries import AntiEntropy
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.testing.checkers.base import Findings
from trio_gossip.testing.checkers.catalogue import attach
from trio_gossip.testing.checkers.delivery import BroadcastsInOrder

breaks, CASES = breaking()


@breaks("missed-is-repaired")
def digests_always_match(monkeypatch):
    def make(original):
        def accept(self, claim, reason):
            if (self._context.name, claim.name) != ("c", "d"):
                original(self, claim, reason)

        return accept

    patch(monkeypatch, Claims, "accept", make)
    monkeypatch.setattr(AntiEntropy, "answer", lambda *_: (b"\x00", ()))
    return "form work settle"


@pytest.mark.long
@pytest.mark.parametrize(("name", "break_it"), CASES)
def test_a_broken_engine_is_noticed(name, break_it, monkeypatch):
    assert notices(name, break_it, monkeypatch)


# -- ordered broadcasts ----------------------------------------------------------------

PROVED = ("broadcasts-in-order",)
"""Checkers that are tested here because they need members with ordered broadcasts."""
BUGS = {bug.name: bug for bug in CATALOGUE}


def ordered():
    """Send many broadcasts from two members over links that reorder and lose packets."""
    simulation = clustered(1, loss=0.2)
    findings = Findings()
    attach(simulation, findings, (BroadcastsInOrder,))
    send_broadcasts(simulation, 50, 50.0)
    simulation.run(6.0)
    return findings


@pytest.mark.long
def test_broadcasts_delivered_in_order_cause_no_violation():
    findings = ordered()
    assert findings.checked["broadcasts-in-order"] > 500
    assert not findings.violations


@pytest.mark.long
def test_broadcasts_delivered_out_of_order_are_detected():
    with BUGS["broadcast-order-is-ignored"].applied():
        assert ordered().counts["broadcasts-in-order"]
