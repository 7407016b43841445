"""Tests that random scenarios depend only on the seed, are half gentle, and use every kind."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.testing.scenarios.gentle import is_gentle
from trio_gossip.testing.scenarios.drawing import random_scenario
from trio_gossip.testing.scenarios.kinds import KINDS
from trio_gossip.testing.scenarios.kinds.links import LOSS_MILD
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.step import loss_of

SEEDS = 1000
DRAWS_MIN = 40
"""Minimum number of times that each step kind must occur in a thousand seeds."""


def test_a_random_scenario_is_determined_by_its_seed() -> None:
    assert random_scenario(5) == random_scenario(5)
    assert random_scenario(5) != random_scenario(6)
    assert random_scenario(5).seed == 5


@pytest.fixture(scope="module")
def drawn() -> list[Scenario]:
    return [random_scenario(seed) for seed in range(SEEDS)]


@pytest.mark.long
def test_every_step_kind_is_drawn_often_and_half_of_the_scenarios_are_gentle(
    drawn: list[Scenario],
) -> None:
    kinds = Counter(step.kind for scenario in drawn for step in scenario.steps)
    profiles = Counter(scenario.profile for scenario in drawn)
    assert set(kinds) == set(KINDS)
    rare = {kind: count for kind, count in kinds.items() if count < DRAWS_MIN}
    assert not rare, "every step kind must be drawn often enough to be tested"
    assert {scenario.nodes for scenario in drawn} == set(range(3, 21))
    gentle = sum(is_gentle(scenario) for scenario in drawn)
    assert 0.4 * SEEDS < gentle < 0.65 * SEEDS
    assert min(profiles[name] for name in ("lan", "fast", "safe", "wan", "local")) > 0.05 * SEEDS


@pytest.mark.long
def test_a_gentle_scenario_stays_within_the_step_and_loss_limits() -> None:
    for seed in range(300):
        scenario = random_scenario(seed, gentle=True)
        assert is_gentle(scenario)
        drawn = Counter(step.kind for step in scenario.steps)
        assert all(count <= KINDS[kind].gentle_most for kind, count in drawn.items())
        assert loss_of(scenario.links) <= LOSS_MILD


@pytest.mark.long
def test_rough_scenarios_use_every_step_kind() -> None:
    drawn: Counter[str] = Counter()
    for seed in range(200):
        scenario = random_scenario(seed, nodes=(6, 8), gentle=False)
        assert 6 <= scenario.nodes <= 8
        drawn.update(step.kind for step in scenario.steps)
    assert set(drawn) == set(KINDS)


@pytest.mark.long
@pytest.mark.parametrize(
    ("setting", "value", "share"),
    [("eager_copies", 0, 1 / 8), ("lazy_bytes", 65536, 1 / 2), ("detector", "memberlist", 1 / 3)],
)
def test_the_expected_share_of_scenarios_overrides_a_setting(
    drawn: list[Scenario], setting: str, value: object, share: float
) -> None:
    settings = [scenario.config.get(setting) for scenario in drawn]
    assert set(settings) == {None, value}
    assert settings.count(value) == pytest.approx(share * SEEDS, abs=0.05 * SEEDS)
