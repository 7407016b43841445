"""Tests that run random scenarios from fixed seeds, and the saved regression scenarios.

These clusters are small. ``make seeds`` runs a thousand larger scenarios.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from tests.testing.simulation.forming import OF_SEALED
from tests.tiers import first_in_ci
from trio_gossip.testing.scenarios.drawing import random_scenario
from trio_gossip.testing.scenarios.kinds import KINDS
from trio_gossip.testing.scenarios.player import play
from trio_gossip.testing.scenarios.scenario import Scenario

SEEDS = 60
CHUNK = 15
NODES = (5, 9)
RARE = {"gone-is-known", "healing", "announced-to-all", "buried-comes-back"}
"""Rules that apply in at most one run in ten. ``test_checkers.py`` violates each of them."""
REGRESSIONS = sorted((Path(__file__).parent / "regressions").glob("*.json"))


@pytest.mark.long
@pytest.mark.parametrize("first", first_in_ci(1, range(0, SEEDS, CHUNK)))
def test_random_scenarios_violate_no_invariant(first: int) -> None:
    applied: Counter[str] = Counter()
    checked: Counter[str] = Counter()
    for seed in range(first, first + CHUNK):
        report = play(random_scenario(seed, nodes=NODES))
        assert not report.violations, "\n".join(report.lines())
        assert sum(report.injected.values()) + sum(report.applied.values()) > 0
        applied.update(report.applied)
        checked.update(report.findings.checked)
    assert len(applied) > len(KINDS) // 2, "more than half of the step kinds must be applied"
    # So few seeds may not include an encrypted cluster.
    idle = {name for name, count in checked.items() if not count}
    assert idle <= OF_SEALED | RARE


@pytest.mark.long
@pytest.mark.parametrize("path", REGRESSIONS, ids=lambda path: path.stem)
def test_a_saved_regression_scenario_plays_without_violations(path: Path) -> None:
    scenario = Scenario.load(path)
    report = play(scenario)
    assert not report.violations, "\n".join([scenario.about, *report.lines()])
    assert not report.skipped, "every step of a regression scenario must be applied"


def test_regression_scenarios_exist_and_each_has_a_description() -> None:
    assert REGRESSIONS
    for path in REGRESSIONS:
        assert len(Scenario.load(path).about) > 20, path


@pytest.mark.long
@pytest.mark.parametrize("first", first_in_ci(1, range(0, 48, 6)))
def test_random_scenarios_violate_no_invariant_on_the_memberlist_wire(first: int) -> None:
    checked: Counter[str] = Counter()
    for seed in range(first, first + 6):
        report = play(random_scenario(seed, nodes=NODES, wire="memberlist"))
        assert not report.violations, "\n".join(report.lines())
        checked.update(report.findings.checked)
    assert checked["no-false-failure"]
    assert checked["refutation"]
