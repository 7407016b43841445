"""Tests that a missed leave is excused only if a forged claim outranks it."""

from __future__ import annotations

import attrs
import pytest

from tests.testing.checkers.proofs import nothing, patch
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.testing.checkers.membership import LeaveIsLeft
from trio_gossip.testing.scenarios.player import play
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.step import Step

pytestmark = pytest.mark.long

LEAVE = Step(at=1.0, kind="leave", names=("n02",))


def is_missed_by_all(*steps: Step) -> bool:
    report = play(Scenario(seed=0, nodes=5, seconds=2.0, steps=steps), checkers=(LeaveIsLeft,))
    assert not report.skipped
    return any("none of 4 members" in violation.text for violation in report.violations)


def test_an_ignored_leave_is_a_violation_despite_forged_packets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    forgery = Step(at=0.5, kind="forged-answers", names=("n00",), amount=5.0)
    assert not is_missed_by_all(forgery, LEAVE)
    monkeypatch.setattr(Claims, "accusation", nothing)
    assert is_missed_by_all(forgery, LEAVE)


def test_an_accusation_that_outranks_a_leave_is_a_violation_without_forged_packets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def make(original):
        def record_a_later_failure(self, claim, *arguments):
            failure = attrs.evolve(claim, incarnation=claim.incarnation + 1, accuser="n00")
            original(self, failure, *arguments)

        return record_a_later_failure

    assert not is_missed_by_all(LEAVE)
    patch(monkeypatch, Claims, "accusation", make)
    assert is_missed_by_all(LEAVE)
