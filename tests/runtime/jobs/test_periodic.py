"""``run_every`` in virtual time."""

import math
from contextlib import suppress
from itertools import pairwise

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.jobs.counting import counted
from trio_gossip import LocalProtocolError, current_job


class Report:
    """A job with a period of ten seconds that records its runs, each of which takes ``seconds``."""

    def __init__(self, nursery, seconds=0.0):
        self.seconds, self.error = seconds, None
        self.times, self.names, self.periods, self.finished = [], [], [], 0
        self._nursery = nursery

    def offer(self, *members, **options):
        async def follow(member):
            with suppress(LocalProtocolError):
                await member.run_every("job", 10, self.run, member.local.name, **options)

        for member in members:
            self._nursery.start_soon(follow, member)

    async def run(self, name):
        self.times.append(round(trio.current_time()))
        self.names.append(name)
        self.periods.append(current_job().period)
        await trio.sleep(self.seconds)
        if self.error:
            raise self.error
        self.finished += 1


@pytest.mark.long
async def test_one_member_runs_each_period_at_its_start(three, nursery):
    report = Report(nursery)
    report.offer(*three)
    await trio.sleep_until(35)
    assert (report.times, set(report.names)) == ([10, 20, 30], {three[0].local.name})
    assert [period % 100 for period in report.periods] == [10, 20, 30]
    (status,) = three[2].jobs()
    assert (list(status.runners), status.is_done) == ([three[0].local.name], False)


@pytest.mark.long
@pytest.mark.parametrize("end", ["leave", "crash"])
async def test_the_schedule_survives_a_handover_and_a_restart(gossip_network, three, nursery, end):
    first, second = (each.local.name for each in three[:2])
    report = Report(nursery)
    report.offer(*three)
    await trio.sleep_until(10.1)
    if end == "leave":
        await three[0].leave()
    await gossip_network.crash(first)
    await trio.sleep_until(21)
    report.offer(await gossip_network.restart(first))
    await trio.sleep_until(35)
    assert (report.times, report.names) == ([10, 20, 30], [first, second, first])


@pytest.mark.long
async def test_a_new_runner_learns_the_schedule_from_surviving_members(
    gossip_network, three, nursery
):
    report = Report(nursery)
    report.offer(three[1], three[2])
    await trio.sleep_until(11)
    await gossip_network.crash(three[1])
    report.offer(three[0])
    await trio.sleep_until(25)
    assert report.times == [10, 20]


@pytest.mark.long
async def test_an_error_is_logged_and_the_schedule_continues(three, nursery, caplog):
    report = Report(nursery)
    report.error = ConnectionError()
    report.offer(*three)
    await trio.sleep_until(35)
    assert (report.times, len(set(report.names))) == ([10, 20, 30], 1)
    assert [each.exc_info[1] for each in caplog.records if each.exc_info] == [report.error] * 3


@pytest.mark.long
async def test_a_long_run_is_not_overlapped_and_missed_periods_run_once(three, nursery):
    report = Report(nursery, seconds=44)
    report.offer(*three)
    await trio.sleep_until(11)
    report.seconds = 0
    await trio.sleep_until(75)
    assert report.times == [10, 54, 60, 70]


@pytest.mark.long
async def test_periods_missed_without_a_majority_are_made_up_once(gossip_network, three, nursery):
    report = Report(nursery)
    report.offer(*three, majority_of=3)
    await trio.sleep_until(11)
    for each in three[1:]:
        await gossip_network.crash(each)
    await trio.sleep_until(54)
    await gossip_network.restart(three[1].local.name)
    await trio.sleep_until(65)
    assert [period % 100 for period in report.periods] == [10, 50, 60]


@pytest.mark.long
async def test_a_higher_ranked_member_waits_for_a_run_that_has_begun(three, nursery):
    report = Report(nursery, seconds=45)
    report.offer(three[1])
    await trio.sleep_until(11)
    report.offer(three[0])
    await trio.sleep_until(56)
    assert (report.times, report.finished) == ([10, 55], 1)
    assert report.names == [three[1].local.name, three[0].local.name]


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "finished"), [(5, 1), (500, 0)])
async def test_leaving_lets_a_run_finish_within_drain_timeout(three, nursery, seconds, finished):
    report = Report(nursery, seconds)
    report.offer(*three)
    await trio.sleep_until(11)
    await three[0].leave()
    assert report.finished == finished
    assert not driver_of(three[0]).features.jobs.board.running
    await trio.sleep_until(21)
    assert report.times == [10, 20]


@pytest.mark.long
async def test_a_runner_that_loses_its_lease_is_cancelled(gossip_network, three, nursery):
    report = Report(nursery, seconds=8)
    report.offer(*three, majority_of=3)
    await trio.sleep_until(11)
    with gossip_network.isolate(three[0]):
        await trio.sleep_until(19)
        assert (report.times, report.finished) == ([10], 0)


@pytest.mark.long
async def test_a_runner_that_wakes_from_a_pause_repeats_no_period(gossip_network, three, nursery):
    report = Report(nursery)
    report.offer(*three, majority_of=3)
    await trio.sleep_until(11)
    with gossip_network.pause(three[0]):
        await trio.sleep_until(65)
    await trio.sleep_until(95)
    assert report.periods == sorted(set(report.periods))
    assert report.times[-4:] == [60, 70, 80, 90]


@pytest.mark.long
@pytest.mark.parametrize(
    ("how", "ahead"), [("handover", -25), ("handover", 4), ("jump", -25), ("jump", 86_400 * 365)]
)
async def test_a_wrong_clock_skips_or_adds_at_most_two_runs(
    gossip_network, three, nursery, how, ahead
):
    gossip_network.set_clock(three[0], ahead)
    report = Report(nursery)
    report.offer(*three)
    await trio.sleep_until(33)
    if how == "jump":
        gossip_network.set_clock(three[0], 0)
    else:
        await three[0].leave()
    await trio.sleep_until(85)
    gaps = [after - before for before, after in pairwise(report.times)]
    assert report.times[-2:] == [70, 80]
    assert max(gaps) <= 30
    assert 6 <= len(report.times) <= 9


@pytest.mark.long
@pytest.mark.parametrize("seconds", [0, -1, 1e-9, math.inf, math.nan, 10**400])
async def test_a_period_out_of_range_raises(alone, seconds):
    with pytest.raises(LocalProtocolError, match="must be from"):
        await alone.run_every("job", seconds, trio.sleep, 0)


@pytest.mark.long
@pytest.mark.parametrize("seconds", ["10", None, True])
async def test_a_non_numeric_period_raises_type_error(alone, seconds):
    with pytest.raises(TypeError, match="must be a number"):
        await alone.run_every("job", seconds, trio.sleep, 0)


@pytest.mark.long
async def test_a_second_call_for_the_same_job_raises(three, nursery):
    Report(nursery).offer(three[0])
    await trio.sleep(1)
    with pytest.raises(LocalProtocolError, match="already has a call"):
        await three[0].run_every("job", 10, trio.sleep, 0)


@pytest.mark.long
async def test_on_the_memberlist_wire_the_owner_runs_each_period(gossip_network, nursery):
    async with gossip_network.clusters("a", "b", wire="memberlist") as members:
        first, second = (each.name for each in members[0].owners("job", 2))
        report = Report(nursery)
        report.offer(*members)
        await trio.sleep_until(11)
        await gossip_network.cluster_of(first).leave()
        await trio.sleep_until(35)
        assert (report.times, report.names) == ([10, 20, 30], [first, second, second])
        with pytest.raises(LocalProtocolError, match="native wire"):
            await gossip_network.cluster_of(second).run_every("x", 1, trio.sleep, 0, sticky=True)


@pytest.mark.long
async def test_a_member_that_joins_during_a_lost_lease_does_not_repeat_the_period(
    gossip_network, nursery
):
    periods = []

    async def report():
        periods.append(current_job().period)

    async def follow(member):
        with suppress(LocalProtocolError):
            await member.run_every("job", 50, report, majority_of=3)

    async with gossip_network.clusters(*"abcd") as members:
        new, runner, *others = (each.name for each in members[0].owners("job", 4))
        await gossip_network.cluster_of(new).leave()
        await gossip_network.crash(new)
        for name in (runner, *others):  # so that the others' entries hold only the first record
            nursery.start_soon(follow, gossip_network.cluster_of(name))
            await trio.sleep(10)
        await trio.sleep_until(51)
        assert len(periods) == 1
        with gossip_network.isolate(runner):
            async with gossip_network.cluster(new, join=others[0]) as member:
                nursery.start_soon(follow, member)
                await trio.sleep(30)
                assert list(member.jobs()[0].runners) == [new]
    assert len(periods) == 1


@pytest.mark.long
async def test_no_period_repeats_if_the_runner_is_isolated_and_its_standby_replaced(
    gossip_network, nursery
):
    periods = []

    async def report():
        periods.append(current_job().period)

    async def follow(member):
        with suppress(LocalProtocolError):
            await member.run_every("job", 50, report)

    async with gossip_network.clusters(*"abcd") as members:
        new, runner, standby, seed = (each.name for each in members[0].owners("job", 4))
        await gossip_network.cluster_of(new).leave()
        await gossip_network.crash(new)
        for name in (runner, standby):
            nursery.start_soon(follow, gossip_network.cluster_of(name))
            await trio.sleep(10)
        await trio.sleep_until(51)
        with gossip_network.isolate(runner):
            async with gossip_network.cluster(new, join=seed) as member:
                nursery.start_soon(follow, member)
                await trio.sleep(0.2)
                await gossip_network.cluster_of(standby).leave()
                await trio.sleep(30)
                assert list(member.jobs()[0].runners) == [new]
    assert len(periods) == 1


@pytest.mark.long
async def test_a_timeout_stops_a_run_and_the_schedule_continues(three, nursery, caplog):
    report = Report(nursery, seconds=math.inf)
    report.offer(*three, timeout=3)
    await trio.sleep_until(35)
    assert (report.times, counted("job_timed_out", *three)) == ([10, 20, 30], 3)
    assert "after its timeout of 3 s" in caplog.text
    (status,) = three[2].jobs()
    assert (status.last_outcome, status.last_duration, status.failures) == ("timed out", 3, 3)
    assert (status.last_start % 100, status.next_due % 100) == (pytest.approx(30, abs=0.1), 40)


@pytest.mark.long
async def test_a_hung_run_is_logged_and_overdue_and_its_missed_periods_are_counted(
    three, nursery, caplog
):
    Report(nursery, seconds=math.inf).offer(*three)
    await trio.sleep_until(95)
    assert (counted("job_overran", *three), counted("job_missed", *three)) == (1, 7)
    lines = [each.message for each in caplog.records if each.levelname == "WARNING"]
    assert len(lines) == 3, "the missed periods of a minute share one line"
    assert "the job 'job' missed the period of 2023-11-14 22:13:40 UTC" in lines[1]
    assert "outlasted its period of 10 s" in lines[0]
    assert three[2].jobs()[0].overdue_seconds == pytest.approx(75)


@pytest.mark.long
@pytest.mark.parametrize("again", [True, False])
@pytest.mark.parametrize("end", ["leave", "crash"])
async def test_an_interrupted_run_is_repeated_or_logged(
    gossip_network, three, nursery, caplog, end, again
):
    report = Report(nursery, seconds=9.5)
    report.offer(*three, again=again)
    await trio.sleep_until(10.1)
    report.seconds = 0
    await (three[0].leave() if end == "leave" else gossip_network.crash(three[0]))
    await trio.sleep_until(25)
    assert [period % 100 for period in report.periods] == [10] * (1 + again) + [20]
    assert ("its run was interrupted" in caplog.text) is not again


@pytest.mark.long
@pytest.mark.parametrize(("catch_up", "late"), [(None, []), (3, []), (20, [20, 30])])
async def test_periods_due_while_no_worker_was_up_run_late_or_are_counted(
    three, nursery, catch_up, late
):
    async with trio.open_nursery() as before:
        Report(before).offer(*three[:2], catch_up=catch_up)
        await trio.sleep_until(15)
        before.cancel_scope.cancel()
    await trio.sleep(1)
    assert three[2].jobs() == []
    await trio.sleep_until(35)
    (status,) = three[2].jobs()
    assert (status.is_wanted, status.overdue_seconds) == (False, 15)
    report = Report(nursery)
    report.offer(*three[:2], catch_up=catch_up)
    await trio.sleep_until(45)
    assert [period % 100 for period in report.periods] == [*late, 40]
    assert counted("job_missed", *three) == 2 - len(late)


@pytest.mark.long
@pytest.mark.parametrize("size", [2, 3, 8])
async def test_a_paused_standby_holds_up_a_run_only_until_it_is_suspected(
    gossip_network, nursery, size
):
    async with gossip_network.clusters(*"abcdefgh"[:size]) as members:
        report = Report(nursery)
        report.offer(*members)
        await trio.sleep_until(19.9)
        with gossip_network.pause(members[0].owners("job", 2)[1].name):
            await trio.sleep_until(25)
            assert (report.finished, len(set(report.names))) == (2, 1)


@pytest.mark.long
async def test_a_cancelled_call_can_be_replaced_at_once(three, nursery):
    runs = []

    async def run():
        runs.append(("begin", round(trio.current_time())))
        with trio.CancelScope(shield=True):
            await trio.sleep(3)
        runs.append(("end", round(trio.current_time())))

    async def first():
        with scope:
            await three[0].run_every("job", 2, run)

    scope = trio.CancelScope()
    nursery.start_soon(first)
    await trio.sleep_until(2.5)
    scope.cancel()
    with trio.move_on_at(6.5):
        await three[0].run_every("job", 2, run)
    assert [step for step, _ in runs[:3]] == ["begin", "end", "begin"]


@pytest.mark.long
@pytest.mark.parametrize(("size", "workers"), [(3, 1), (6, 2)])
async def test_the_loss_of_most_members_without_the_job_does_not_stop_it(
    gossip_network, nursery, size, workers
):
    report = Report(nursery)
    async with gossip_network.clusters(*"abcdef"[:size]) as members:
        report.offer(*members[:workers])
        await trio.sleep_until(15)
        for member in members[workers:]:
            gossip_network.pause(member)
        await trio.sleep_until(59)
    assert [period % 100 for period in report.periods] == [10, 20, 30, 40, 50]


async def test_a_line_for_several_missed_periods_names_each_cause(gossip_network, caplog):
    async with gossip_network.cluster("a") as a:
        with trio.move_on_after(5.5):
            await a.run_every("job", 1, trio.sleep_forever)
    assert "an earlier run has not ended, or its run was interrupted" in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("names", ["a", "ab"])
async def test_a_member_that_turns_up_after_the_flush_of_records_is_no_cut_and_no_heir(
    gossip_network, nursery, names
):
    other_flush = trio.Event()
    async with gossip_network.clusters(*names) as (a, *_), gossip_network.clusters("c") as (c,):
        a.add_every("job", 1, trio.lowlevel.checkpoint, catch_up=60)
        await trio.sleep(7)
        driver_of(a).features.draining.add_output(
            "other", lambda: not other_flush.is_set(), other_flush.wait
        )
        nursery.start_soon(a.leave)
        await trio.sleep(0.1)
        nursery.start_soon(c.join, ["a"])
        await a.wait_member("c")
        other_flush.set()
        await a.leave()
        assert not counted("drain_cut", a)
        await gossip_network.terminate("a")
        assert counted("job_last_copy", a) == (names == "a")
