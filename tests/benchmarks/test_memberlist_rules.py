"""The guide's comparison with memberlist's rules matches seeded runs of the simulator."""

from functools import partial

import pytest

from tests.project.test_detector_page import SEEDS, figures, times
from trio_gossip import MemberFailed
from trio_gossip.testing import Simulation

pytestmark = pytest.mark.long

MEMBERLIST = {"detector": "memberlist", "eager_copies": 0}

hang = Simulation.pause
vanish = partial(Simulation.crash, host=True)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    ("victims", "size", "fault", "settings", "documented"),
    [
        (1, 3, hang, MEMBERLIST, figures("memberlist's rules take # to # s, because")),
        (2, 3, vanish, MEMBERLIST, figures("memberlist's rules take # to # s, instead")),
        (8, 12, vanish, {}, figures("They need # to # s")),
        (8, 12, vanish, MEMBERLIST, figures("against # to # s with memberlist's rules")),
    ],
)
def test_the_last_verdict_comes_when_the_guide_says(
    victims, size, fault, settings, documented, seed
):
    low, high = documented
    names = [f"n{number}" for number in range(size)]
    survivors = names[victims:]
    simulation = Simulation(seed)
    simulation.start_converged(names, **settings)
    simulation.run(10)

    began = simulation.now
    for name in names[:victims]:
        fault(simulation, name)
    simulation.run(high)

    verdicts = times(simulation, MemberFailed, *survivors)
    assert len(verdicts) == victims * len(survivors)
    assert max(verdicts) - began >= low
