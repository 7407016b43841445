"""When a member's copy of the keys may pass for the cluster's."""

import attrs
import pytest

from trio_gossip.services._finding.arrival import Arrival, ArrivalStage, Obstacles

OBSTACLES = [*attrs.fields_dict(Obstacles)]


def searching(*, has_saved_keys=False):
    arrival = Arrival()
    arrival.expect()
    if has_saved_keys:
        arrival.record_saved_keys()
    arrival.begin_search()
    return arrival


def test_a_member_whose_program_does_the_joining_is_never_refused():
    arrival = Arrival()
    arrival.begin_search()
    arrival.observe(Obstacles(is_joining=True))
    assert (arrival.is_readable, arrival.is_awaited) == (True, False)


def test_the_calm_before_the_first_join_proves_nothing():
    arrival = Arrival()
    arrival.expect()
    arrival.observe(Obstacles())
    assert (arrival.is_readable, arrival.is_awaited) == (False, True)


@pytest.mark.parametrize("name", OBSTACLES)
def test_each_obstacle_refuses_reads_only_until_the_keys_have_arrived_once(name):
    arrival = searching()
    arrival.observe(Obstacles(**{name: True}))
    assert not arrival.is_readable
    arrival.observe(Obstacles())
    arrival.observe(Obstacles(**{name: True}))
    assert (arrival.stage, arrival.is_readable) == (ArrivalStage.ARRIVED, True)


@pytest.mark.parametrize("name", OBSTACLES)
def test_an_elder_makes_up_only_for_the_rest_of_the_join(name):
    arrival = searching()
    arrival.record_elder()
    arrival.observe(Obstacles(**{name: True}))
    assert arrival.is_readable == (name == "is_joining")


@pytest.mark.parametrize("name", ["is_joining", "is_fetching", "is_shut_out"])
def test_saved_keys_are_readable_and_the_start_waits_only_for_keys_that_may_come(name):
    arrival = searching(has_saved_keys=True)
    arrival.observe(Obstacles(**{name: True}))
    assert (arrival.is_readable, arrival.is_awaited) == (True, name != "is_shut_out")


@pytest.mark.parametrize("are_seeds_unresolved", [False, True])
def test_a_leaver_ends_the_wait_but_vouches_for_the_keys_only_if_dns_works(are_seeds_unresolved):
    arrival = searching()
    arrival.record_leaver(are_seeds_unresolved=are_seeds_unresolved)
    arrival.observe(Obstacles(is_joining=True))
    assert (arrival.is_readable, arrival.is_awaited) == (not are_seeds_unresolved, False)
    arrival.observe(Obstacles())
    assert arrival.is_readable


def test_a_member_with_saved_keys_waits_for_those_of_a_leaver():
    arrival = searching(has_saved_keys=True)
    arrival.record_leaver(are_seeds_unresolved=True)
    arrival.observe(Obstacles(is_joining=True, is_fetching=True))
    assert arrival.is_awaited
