"""Tests of shrinking, using artificial failures whose minimal scenario is known."""

from __future__ import annotations

import attrs
import pytest

from trio_gossip.testing import LinkFaults
from trio_gossip.testing.scenarios.drawing import random_scenario
from trio_gossip.testing.scenarios.scenario import Scenario
from trio_gossip.testing.scenarios.shrinking import BRIEF_CALM, shrink
from trio_gossip.testing.scenarios.step import Step


def kinds(scenario: Scenario) -> set[str]:
    return {step.kind for step in scenario.steps}


def large(*extra: Step, seed: int = 1) -> Scenario:
    """Return a harsh scenario with many steps, including those in ``extra``."""
    drawn = random_scenario(seed, nodes=(18, 20), gentle=False)
    steps = (*(step for step in drawn.steps if step.kind not in {e.kind for e in extra}), *extra)
    return attrs.evolve(drawn, steps=tuple(sorted(steps, key=lambda step: step.at)))


CRASH = Step(at=9.0, kind="crash", names=("n17",))
FLOOD = Step(at=12.0, kind="flood", names=("n05",), amount=64.0)
ISOLATED = Step(at=5.0, kind="isolated", names=("n11",), seconds=8.0)


@pytest.mark.long
@pytest.mark.history(6)
def test_shrinking_keeps_only_the_steps_that_the_failure_needs(gossip_seed: int) -> None:
    scenario = large(CRASH, FLOOD, ISOLATED, seed=gossip_seed)
    small = shrink(scenario, lambda s: kinds(s) >= {"crash", "isolated"})
    assert sorted(step.kind for step in small.steps) == ["crash", "isolated"]
    assert small.nodes == 2
    assert {name for step in small.steps for name in step.names} <= {"n00", "n01"}
    assert small.seconds < 1.0
    assert small.links == LinkFaults()
    assert dict(small.config) == {}
    assert small.profile == "lan"


def test_a_failure_that_needs_no_step_keeps_none() -> None:
    small = shrink(large(), lambda s: True)
    assert small.steps == ()
    assert small.nodes == 2
    assert small.calm == small.calm_needed()


@pytest.mark.long
def test_trials_omit_the_steps_and_time_after_the_failure() -> None:
    scenario = large(ISOLATED, CRASH, FLOOD)
    tried: list[Scenario] = []

    def fails(s: Scenario) -> bool:
        tried.append(s)
        return "crash" in kinds(s)

    small = shrink(scenario, fails, failed_at=10.0)
    assert kinds(small) == {"crash"}
    assert all("flood" not in kinds(s) for s in tried)
    assert all(s.seconds <= 10.0 and s.calm == BRIEF_CALM for s in tried[:-1])
    assert small.calm == small.calm_needed()
    assert small == tried[-1], "the result must be confirmed with the full calm phase"


@pytest.mark.long
def test_a_failure_in_the_calm_phase_keeps_the_full_calm_phase() -> None:
    scenario = large(CRASH)
    small = shrink(scenario, lambda s: s.calm > BRIEF_CALM, failed_at=scenario.seconds + 9.0)
    assert small.steps == ()
    assert small.calm == small.calm_needed()


@pytest.mark.long
def test_shrinking_keeps_the_settings_and_faults_that_the_failure_needs() -> None:
    def fails(s: Scenario) -> bool:
        return (
            s.nodes >= 7
            and s.profile == "wan"
            and s.links.loss > 0.0
            and s.config.get("gossip_nodes") == 2
            and any(step.kind == "flood" and step.amount >= 20 for step in s.steps)
        )

    scenario = attrs.evolve(
        large(FLOOD),
        profile="wan",
        links=LinkFaults(loss=0.04, tail=0.02),
        config={"gossip_nodes": 2, "leave_acks": 4},
    )
    small = shrink(scenario, fails)
    assert fails(small)
    assert small.nodes == 7
    assert small.links == LinkFaults(loss=0.04)
    assert dict(small.config) == {"gossip_nodes": 2}
    (step,) = small.steps
    assert step.amount == 32.0, "halving must stop at the smallest amount that fails"


@pytest.mark.long
def test_a_step_is_made_shorter_and_names_fewer_members() -> None:
    step = Step(at=0.0, kind="halves", names=("n00", "n01", "n02", "n03"), seconds=16.0)
    scenario = Scenario(seed=1, nodes=9, seconds=20.0, steps=(step,))
    small = shrink(scenario, lambda s: bool(s.steps) and s.steps[0].seconds >= 3.0)
    assert small.steps[0].seconds == 4.0
    assert len(small.steps[0].names) == 1


@pytest.mark.long
def test_shrinking_respects_the_trial_limit_and_repeats_no_trial() -> None:
    calls: list[str] = []

    def fails(scenario: Scenario) -> bool:
        calls.append(scenario.to_json())
        return len(scenario.steps) > 3

    small = shrink(large(CRASH, FLOOD, ISOLATED), fails, trials=25)
    assert len(calls) == 25
    assert len(set(calls)) == 25, "no scenario may be tried twice"
    assert fails(small)


@pytest.mark.long
def test_shrinking_is_deterministic() -> None:
    def fails(scenario: Scenario) -> bool:
        return hash_of(scenario) % 3 != 0 and len(scenario.steps) >= 2

    def hash_of(scenario: Scenario) -> int:
        return sum(scenario.to_json().encode())

    scenario = next(s for seed in range(50) if fails(s := large(CRASH, seed=seed)))
    assert shrink(scenario, fails) == shrink(scenario, fails)
    assert fails(shrink(scenario, fails))


@pytest.mark.long
def test_shrinking_tries_other_seeds_when_removing_a_step_hides_the_failure() -> None:
    """The failure depends on randomness, so with fewer steps it needs a different seed."""
    scenario = large(CRASH, seed=2)

    def fails(s: Scenario) -> bool:
        lucky = s.seed == 2 if len(s.steps) > 2 else s.seed == 4
        return lucky and "crash" in kinds(s)

    small = shrink(scenario, fails)
    assert [step.kind for step in small.steps] == ["crash"]
    assert small.seed == 4


@pytest.mark.long
def test_shrinking_keeps_an_explicit_calm_duration() -> None:
    scenario = attrs.evolve(large(CRASH), calm=11.0)
    assert shrink(scenario, lambda s: "crash" in kinds(s)).calm == 11.0
