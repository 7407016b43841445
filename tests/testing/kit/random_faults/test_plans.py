"""What a seed draws, without a run."""

from itertools import islice, pairwise

import pytest

from trio_gossip.testing.kit.random_faults.kinds import KINDS, SIZES, STOPS, checked_limits
from trio_gossip.testing.kit.random_faults.plans import Relation, draw_plans


def plans(seed, kinds=KINDS, *, count=8, at_once=1, used=0, up_to=None):
    limits = checked_limits(kinds, up_to or {})
    return list(islice(draw_plans(seed, used, limits, at_once), count))


def test_each_kind_is_a_main_kind_before_any_is_so_twice():
    assert [plans(seed, count=1)[0].kind for seed in range(len(KINDS))] == list(KINDS)


def test_the_order_of_the_given_kinds_does_not_matter():
    assert plans(1, ("pause", "crash")) == plans(1, ("crash", "pause", "crash"))


@pytest.mark.parametrize("kind", KINDS)
def test_no_plan_exceeds_its_limit(kind):
    limit = 0.0126  # which rounding to two digits would exceed
    drawn = [plan for seed in range(5) for plan in plans(seed, [kind], up_to={kind: limit})]
    assert 0 < max(plan.size if kind in SIZES else plan.seconds for plan in drawn) <= limit


def test_a_block_of_one_lasting_kind_waits_for_the_recovery_after_each_fault():
    assert {plan.relation for plan in plans(0, ["partition"])} == {Relation.AFTER}


def test_no_fault_overlaps_with_a_blackout():
    for seed in range(4):
        for first, second in pairwise(plans(seed, ["crash", "blackout"], at_once=2)):
            assert second.relation is Relation.AFTER or "blackout" not in (first.kind, second.kind)


def test_only_a_block_with_room_for_two_victims_plans_them():
    for at_once in (1, 2):
        drawn = [plan for seed in range(2) for plan in plans(seed, ["crash"], at_once=at_once)]
        assert max(plan.victims for plan in drawn) == at_once
        assert any(plan.relation is Relation.BESIDE for plan in drawn) == (at_once > 1)


@pytest.mark.long
def test_thirty_seeds_plan_a_stop_on_each_usual_fault_and_each_on_a_crash():
    kinds = ("crash", "terminate", "pause", "partition", "cut", "slow")
    pairs = {
        (first.kind, second.kind)
        for seed in range(30)
        for first, second in pairwise(plans(seed, kinds, count=12))
        if second.relation is Relation.ON_TOP
    }
    assert pairs >= {(first, stop) for first in kinds for stop in STOPS}
    assert pairs >= {("crash", second) for second in kinds}


@pytest.mark.long
@pytest.mark.parametrize("kind", ["pause", "cut", "slow"])
def test_thirty_seeds_hold_things_up_at_every_scale(kind):
    kinds = ("crash", "terminate", "pause", "partition", "cut", "slow")
    drawn = [plan for seed in range(30) for plan in plans(seed, kinds) if plan.kind == kind]
    for low, high in pairwise((0.05, 0.3, 1.5, 5, 13, 45)):
        assert any(low <= plan.seconds <= high for plan in drawn), (low, high)


def test_some_seed_lets_the_members_recover_after_each_second_fault():
    relations = [
        [plan.relation for plan in plans(seed, ("crash", "partition"))] for seed in range(4)
    ]
    assert [Relation.AFTER, Relation.ON_TOP] * 4 in relations


def test_a_stop_on_top_of_a_long_fault_is_brief():
    drawn = plans(1, ("crash", "partition"), count=40)
    assert max(plan.seconds for plan in drawn if plan.kind == "partition") > 15
    assert max(plan.seconds for plan in drawn if plan.kind == "crash") < 1


def test_a_later_block_does_not_depend_on_how_many_faults_came_before_it():
    assert plans(0, used=3) == plans(0, used=11)
    assert plans(0, used=3)[0].number == 101
    assert plans(0, used=3)[0].kind != plans(0)[0].kind
