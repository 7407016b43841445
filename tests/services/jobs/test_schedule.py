"""Periodic and once-only duties on boards that exchange messages. A period is ten seconds."""

from functools import partial

import pytest

from tests.services.jobs.boards import Boards
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.once import OnceDuty
from trio_gossip.services._jobs.record import TIME_MAX, RunOutcome
from trio_gossip.services._jobs.schedule import Every
from trio_gossip.services._jobs.singleton import RECOVERED_SECONDS, SingletonDuty
from trio_gossip.services._jobs.steps import CATCH_UP_MAX, CRASHES_MAX

periodic = partial(JobSpec, "job", schedule=Every(10**7))


def cluster(spec, workers="a", **options):
    """Return workers that have offered a job at the time 100, and an agent."""
    world = Boards(*workers, "agent")
    world.offer(spec, *workers, **options)
    return world


def scheduled(spec, workers="a"):
    world = cluster(spec, workers)
    assert world.work(101) == []
    return world


def replace(world, spec, at, name="a", **options):
    world.remove(name)
    world.wall = at
    world.add(name)
    for each in world.boards:
        world.show(each, world.boards)
    world.offer(spec, name, **options)


def periods(runs):
    return [period for _, period in runs]


def result(world):
    (record,) = world.boards["agent"].records.held.values()
    return record.result


def test_by_default_only_the_latest_period_runs_late_and_the_others_are_reported():
    world = scheduled(periodic())
    assert periods(world.work(110) + world.work(145)) == [110, 140]
    assert world.observer.missed_periods == [(2, 120, 130)]


@pytest.mark.parametrize(
    ("catch_up", "late", "missed"),
    [
        (None, [], [(3, 110, 130)]),
        (0, [], [(3, 110, 130)]),
        (6, [130], [(2, 110, 120)]),
        (16, [120, 130], [(1, 110, 110)]),
        (1e12, [110, 120, 130], []),
    ],
)
def test_catch_up_decides_what_runs_after_no_member_offered_the_job(catch_up, late, missed):
    world = scheduled(spec := periodic(catch_up=catch_up))
    replace(world, spec, 135)
    assert (periods(world.work(135)), world.observer.missed_periods) == (late, missed)
    assert result(world).outcome is (RunOutcome.SUCCEEDED if late else RunOutcome.MISSED)
    assert periods(world.work(140)) == [140]


def test_a_long_backlog_is_not_made_up():
    world = scheduled(periodic(catch_up=1e12))
    end = 100 + 10 * (CATCH_UP_MAX + 1)
    assert periods(world.work(end + 5)) == [end]
    assert world.observer.missed_periods == [(CATCH_UP_MAX, 110, end - 10)]


def test_a_member_that_joins_during_a_handover_runs_the_period_late():
    world = scheduled(spec := periodic(), "ab")
    ((runner, _),) = world.runners("job")
    replace(world, spec, 111, runner)
    assert periods(world.work(111)) == [110]


def test_a_woken_runner_does_not_repeat_the_period_of_a_stand_in_that_has_left():
    world = scheduled(periodic(), "ab")
    ((runner, _),) = world.runners("job")
    stand_in = "ab".replace(runner, "")
    for name in (stand_in, "agent"):
        world.show(name, [stand_in, "agent"])
    assert world.work(110, without=[runner]) == [(stand_in, 110)]
    world.remove(stand_in)
    world.wall = 115
    world.duties[runner].advance(world.now)
    world.show("agent", [runner, "agent"])
    assert world.work(115) + world.work(120) == [(runner, 120)]
    assert world.observer.missed_periods == []


@pytest.mark.long
def test_a_period_that_was_announced_but_not_started_is_left_to_the_next_runner():
    world = scheduled(periodic(), "ab")
    ((runner, job),) = world.runners("job")
    world.wall = 110
    world.duties[runner].advance(world.now)
    world.exchange()
    world.duties.pop(runner).close()
    world.boards[runner].release(job)
    assert (periods(world.work(111)), world.observer.missed_periods) == ([110], [])


@pytest.mark.parametrize("again", [True, False])
@pytest.mark.parametrize("end", ["crash", "cancel"])
def test_an_interrupted_run_is_repeated_or_reported_once(end, again):
    world = scheduled(spec := periodic(again=again))
    assert periods(world.work(110, None)) == [110]
    if end == "cancel":
        world.duties["a"].end(world.now, RunOutcome.INTERRUPTED)
        world.exchange()
    replace(world, spec, 112)
    assert periods(world.work(112) + world.work(120)) == [110] * again + [120]
    assert world.observer.missed_periods == [(1, 110, 110)] * (not again)


@pytest.mark.long
def test_a_run_that_keeps_killing_its_member_is_given_up():
    world, runs = scheduled(spec := periodic(again=True)), []
    for at in range(110, 118):
        runs += world.work(at, None)
        replace(world, spec, at + 1)
    assert periods(runs) == [110] * (1 + CRASHES_MAX)
    assert world.observer.missed_periods == [(1, 110, 110)]
    assert (result(world).outcome, result(world).failures) == (RunOutcome.INTERRUPTED, len(runs))


def test_a_hung_run_is_reported_and_so_is_each_period_that_it_holds_up():
    world = scheduled(periodic())
    world.work(110, None)
    for world.wall in (115, 121, 131, 141):
        world.duties["a"].watch(world.now)
    assert world.observer.overruns == 1
    assert world.observer.missed_periods == [(1, 120, 120), (1, 130, 130)]
    world.duties["a"].end(world.now, RunOutcome.SUCCEEDED)
    assert periods(world.work(142)) == [140]
    assert len(world.observer.missed_periods) == 2


@pytest.mark.parametrize(
    ("length", "at", "missed"), [(7, 118, 0), (7, 127, 1), (1000, 125, 1), (1000, 115, 0)]
)
def test_a_new_schedule_owes_nothing_before_the_old_one_was_due(length, at, missed):
    world = scheduled(periodic())
    world.work(110)
    replace(world, periodic(schedule=Every(length * 10**6)), at)
    assert (periods(world.work(at)), len(world.observer.missed_periods)) == ([], missed)
    following = (at // length + 1) * length
    assert periods(world.work(following)) == [following]


@pytest.mark.long
def test_the_schedule_continues_in_a_new_process_after_a_clock_was_ahead():
    world = scheduled(spec := periodic())
    world.ahead["a"] = 10**6
    world.work(101)
    world.ahead.clear()
    for at in (105, 115):
        replace(world, spec, at)
        assert periods(world.work(at) + world.work(at + 5)) == [at + 5]
    assert world.observer.set_backs == 1


@pytest.mark.parametrize(("behind", "set_backs"), [(50, 0), (20_000, 1)])
def test_no_period_is_repeated_after_a_clock_was_behind_for_a_moment(behind, set_backs):
    world = cluster(periodic())
    world.ahead["a"] = 20_000
    world.work(101)
    world.work(110)
    world.observer.missed_periods.clear()
    world.ahead["a"] -= behind
    assert world.work(111) == []
    world.ahead["a"] += behind
    assert periods(world.work(113) + world.work(120)) == [20_120]
    assert world.observer.set_backs == set_backs
    assert world.observer.missed_periods == []


def test_failures_are_counted_until_a_success():
    world = scheduled(periodic())
    for at in (110, 120):
        world.work(at, RunOutcome.RAISED)
    world.work(130, None)
    world.wall = 131
    world.duties["a"].time_out(world.now)
    world.duties["a"].end(world.now + 1, RunOutcome.TIMED_OUT)
    world.exchange()
    assert result(world)[2:4] == (RunOutcome.TIMED_OUT, 3)
    world.work(140)
    assert result(world)[2:4] == (RunOutcome.SUCCEEDED, 0)


def test_the_failures_of_a_singleton_end_when_it_has_run_for_a_while():
    world = cluster(spec := JobSpec("job"), kind=SingletonDuty)
    world.work(110, RunOutcome.RAISED)
    replace(world, spec, 111, kind=SingletonDuty)
    world.work(120, None)
    for seconds, failures in ((1, 1), (RECOVERED_SECONDS, 0)):
        world.duties["a"].watch(world.now + seconds)
        world.exchange()
        assert result(world).failures == failures


ONCE = JobSpec("job", is_once=True)


@pytest.mark.long
def test_a_failing_once_only_job_goes_round_all_members_with_growing_pauses():
    world = cluster(ONCE, "abc", kind=OnceDuty)
    tried = {at: runs for at in range(100, 140) if (runs := world.work(at, RunOutcome.RAISED))}
    assert {runs[0][0] for runs in list(tried.values())[:3]} == {*"abc"}
    assert [len(runs) for runs in tried.values()] == [1] * 6
    assert len(world.work(200) + world.work(300)) == 1
    assert all(duty.is_over for duty in world.duties.values())


def test_a_once_only_job_asks_all_members_before_it_runs():
    world = cluster(ONCE, kind=OnceDuty)
    world.exchange()
    agent, job = world.boards["agent"], world.duties["a"].job
    agent.records.merge(job.name, agent.records[job.name]._replace(is_done=True))
    assert (world.work(101), world.duties["a"].is_over) == ([], True)


def test_a_once_only_job_that_moves_before_its_attempt_has_not_failed():
    boards, spec = Boards("a", "b"), JobSpec("job", is_once=True)
    boards.offer(spec, "a", kind=OnceDuty)
    boards.exchange()
    duty, board = boards.duties.pop("a"), boards.boards["a"]
    duty.advance(boards.now)
    board.set_readiness(is_open=False)
    boards.exchange()
    duty.advance(boards.now)
    board.release(duty.job)
    boards.offer(spec, "b", kind=OnceDuty)
    assert boards.work(boards.wall, None) == [("b", None)]
    assert board.records[duty.job.name].result[2:5] == (RunOutcome.NONE, 0, "")


def test_a_clock_beyond_the_last_period_causes_no_busy_loop():
    world = scheduled(periodic())
    world.boards["a"].wall_us = lambda: TIME_MAX - 1
    world.work(102)
    assert world.duties["a"].advance(world.now) >= 1
