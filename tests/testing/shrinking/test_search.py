"""Tests of the order in which shrinking leaves out faults."""

from __future__ import annotations

import random

import pytest

from trio_gossip.testing.shrinking.search import fewest


@pytest.mark.parametrize("needed", [(), (0,), (63,), (20,), (5, 40), (1, 2, 60)])
def test_the_needed_faults_are_found_in_few_replays(needed):
    replays = []

    def still_fails(faults):
        replays.append(faults)
        return set(needed) <= set(faults)

    assert fewest(tuple(range(64)), still_fails) == needed
    assert len(replays) == len(set(replays)) <= 1 + 14 * len(needed)


def test_a_fault_that_fails_alone_is_found_although_no_step_leads_there():
    assert fewest((1, 2, 3), lambda faults: faults == (2,)) == (2,)


def test_no_single_fault_can_be_left_out_of_the_result_whatever_fails():
    for number in range(100):
        failing = [tuple(range(8))]

        def fails(faults, number=number):
            return bool(faults) and random.Random(f"{number} {faults}").random() < 0.3

        def still_fails(faults, failing=failing, fails=fails):
            assert set(faults) < set(failing[-1])
            if fails(faults):
                failing.append(faults)
            return fails(faults)

        result = fewest(failing[0], still_fails)
        assert result == failing[-1]
        assert not any(fails(result[:at] + result[at + 1 :]) for at in range(len(result)))
