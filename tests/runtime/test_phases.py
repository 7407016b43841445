"""Members choose different points of a period, but a seeded run can be repeated."""

from itertools import pairwise

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import Config
from trio_gossip._runtime.phases import phase_generator
from trio_gossip.services._topics.publisher import MARK_SECONDS


def phase_of(name, seed):
    return phase_generator(Config.lan(name=name, seed=seed), "timer").random()


def test_a_phase_depends_on_the_seed_and_the_name_alone():
    assert phase_of("a", 0) == phase_of("a", 0)
    assert phase_of("a", 0) != phase_of("b", 0)
    assert phase_of("a", 0) != phase_of("a", 1)


def test_without_a_seed_each_start_has_another_phase():
    assert phase_of("a", None) != phase_of("a", None)


@pytest.mark.long
async def test_only_the_first_time_mark_comes_early(world):
    a, b = await world.cluster_of("ab")
    times = [trio.current_time()]
    driver_of(a).features.topics.load().publisher.tick = lambda: times.append(trio.current_time())
    with b.subscribe("news"):
        await trio.sleep(4 * MARK_SECONDS)
    first, *others = (later - earlier for earlier, later in pairwise(times))
    assert first < MARK_SECONDS
    assert others == pytest.approx([MARK_SECONDS] * 3)
