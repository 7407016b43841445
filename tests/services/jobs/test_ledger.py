"""The model's check for lost periods, after a wrong clock. A period is ten seconds."""

import pytest

from tests.services.jobs.model.ledger import Ledger, Work
from tests.services.jobs.model.world import EPOCH, World

WORK = Work("tick", 10**7)


def wall(seconds):
    return (EPOCH + seconds) * 10**6


@pytest.mark.parametrize(
    ("period", "is_lost"), [(100, True), (110, False), (120, False), (130, True)]
)
def test_a_fast_clock_excuses_only_the_periods_until_the_set_back(period, is_lost):
    world = World(0)
    ledger = Ledger(world)
    ledger.jumped_ahead_at = 105
    ledger.report_missed(WORK, wall(120), wall(9000))
    world.run_for(125)
    ledger.set_back(WORK, wall(9000))
    ledger.check_periods(WORK, period, period + 1)
    assert bool(ledger.faults) == is_lost
