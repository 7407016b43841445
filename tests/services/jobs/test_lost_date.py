"""Schedules on hosts whose clocks have not been set. A period is ten seconds."""

import pytest

from tests.services.jobs.boards import Boards
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import CLOCK_SET_FROM
from trio_gossip.services._jobs.schedule import Every

TODAY = CLOCK_SET_FROM // 10**6 + 86_400
"""The error of a clock that is right. The boards' own time is in 1970."""


def scheduled(ahead=TODAY, **options):
    """Return boards that have run the period 110, and the names of the runner and the standby."""
    world = Boards("a", "b")
    world.ahead = dict.fromkeys("ab", ahead)
    world.offer(JobSpec("job", schedule=Every(10**7), **options), "a", "b")
    world.work(101)
    ((runner, _),) = world.work(111)
    return world, runner, "b" if runner == "a" else "a"


@pytest.mark.parametrize("is_sticky", [False, True])
def test_a_runner_that_loses_the_date_hands_the_schedule_over_until_it_is_corrected(is_sticky):
    world, runner, standby = scheduled(is_sticky=is_sticky)
    world.ahead[runner] = 0
    world.duties[runner].advance(world.now)  # it may wake before the board has seen the clock
    assert world.work(121) == [(standby, TODAY + 120)]
    world.ahead[runner] = TODAY
    world.work(122)
    assert world.work(131) == [(standby if is_sticky else runner, TODAY + 130)]
    assert (world.observer.set_backs, world.observer.missed_periods) == (0, [])


def test_a_runner_without_the_date_keeps_the_job_from_a_standby_that_has_booted_later():
    world, runner, standby = scheduled()
    world.ahead = {runner: 3600, standby: 0}
    world.work(112)
    assert world.work(121) == [(runner, 3720)]


@pytest.mark.parametrize("boots", [[0], [86_400, 0]], ids=["one boot", "two boots"])
def test_a_clock_that_is_set_takes_the_schedule_back_from_1970(boots):
    world, runner, standby = scheduled(catch_up=60)
    for number, ahead in enumerate(boots):
        world.ahead = dict.fromkeys("ab", ahead)
        world.work(112 + number)
    assert world.work(121) == [(runner, 120)]
    world.ahead[standby] = TODAY
    assert world.work(122) == [(standby, TODAY + 120)]
    assert world.observer.missed_periods == []


def test_a_member_that_joins_with_the_date_reports_no_period_since_1970_as_missed():
    world, runner, standby = scheduled()
    spec = world.duties[runner].spec
    world.remove(standby)
    world.ahead[runner] = 0
    world.work(112)
    world.add("c")
    world.ahead["c"] = TODAY
    for name in (runner, "c"):
        world.show(name, [runner, "c"])
    world.exchange()
    world.offer(spec, "c")
    world.work(113)
    assert world.work(121) == [("c", TODAY + 120)]
    assert world.observer.missed_periods == []


def test_a_schedule_that_has_never_had_a_later_date_stays_with_its_runner():
    world, runner, standby = scheduled(ahead=0)
    world.ahead[standby] = TODAY
    assert world.work(121) == [(runner, 120)]
