"""The rule by which large frames get room."""

from trio_gossip._util.frame_budget import FrameBudget


def have_room(*reservations):
    return [each.wait_over.is_set() for each in reservations]


def test_frames_get_room_up_to_the_capacity_and_the_next_after_a_release():
    budget = FrameBudget(10)
    first, second, third = map(budget.reserve, (6, 4, 1))
    assert have_room(first, second, third) == [True, True, False]
    budget.release(second)
    assert have_room(third) == [True]


def test_a_smaller_frame_does_not_overtake_one_that_waits_until_that_gives_up():
    budget = FrameBudget(10)
    _, large, small, last = map(budget.reserve, (6, 6, 1, 4))
    assert have_room(large, small) == [False, False]
    budget.release(large)
    assert have_room(small, last) == [True, False]


def test_a_frame_that_exceeds_the_capacity_gets_room_when_it_is_alone():
    budget = FrameBudget(10)
    first, huge = map(budget.reserve, (1, 11))
    assert have_room(huge) == [False]
    budget.release(first)
    assert have_room(huge) == [True]
