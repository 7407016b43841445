"""The time at which a test's virtual clock starts."""

import pytest
import trio

from tests.clocks import START


async def test_virtual_time_starts_far_from_zero():
    assert trio.current_time() == START


@pytest.mark.parametrize("name", ["autojump_clock", "mock_clock"])
def test_the_clock_fixtures_start_far_from_zero(request, name):
    assert request.getfixturevalue(name).current_time() == START


async def test_the_kit_starts_at_zero(gossip_network):
    assert trio.current_time() == 0


@pytest.mark.parametrize("pinned_seed", [7])
def test_a_pinned_regression_starts_at_zero(autojump_clock, pinned_seed):
    assert autojump_clock.current_time() == 0
