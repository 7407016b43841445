"""The warnings of jobs that have had two runners, will start again, or wait for a silent member."""

import re
from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.runtime.scripted_cluster import ScriptedCluster
from tests.runtime.world import until
from trio_gossip import ClusterStoppedError, open_member
from trio_gossip._runtime.jobs.reports import REPEATS_NAMED_MAX, REPEATS_SECONDS
from trio_gossip._runtime.jobs.run import RunState
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import JobRecord
from trio_gossip.services._jobs.repeats import Repeat

CUT_OFF = "this member leaves before the once-only job 'migration' has succeeded"


def repeats(*members):
    return sum(member.statistics().engine.counters.get("job_ran_twice", 0) for member in members)


async def migrate(member, function, *args, key="migration"):
    with suppress(ClusterStoppedError):
        await member.run_once(key, function, *args)


async def test_strangers_that_have_both_migrated_say_so_when_they_meet(gossip_network, caplog):
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b") as b:
        for member in (a, b):
            await member.run_once("migration", trio.sleep, 1)
        assert repeats(a, b) == 0
        await a.join(["b:7946"])
        await trio.sleep(2)
        assert repeats(a, b) > 0
    assert "the job 'migration' has succeeded twice; check its effects" in caplog.text


@pytest.mark.long
async def test_a_store_that_returns_too_late_is_named_as_a_cause(gossip_network, caplog):
    async def program(name):
        store = "gossip.db" if name == "a" else None
        async with open_member(join=["a", "b", "c"], store=store) as member:
            await member.run_once("migration", trio.sleep, 1)
            await trio.sleep_forever()

    async with gossip_network.programs(program, *"abc"):
        await trio.sleep(15)
        for name in "abc":
            await gossip_network.terminate(name)
        for name in "bc":
            await gossip_network.restart(name)
        await trio.sleep(60)
        await gossip_network.restart("a")
        await trio.sleep(20)
    assert re.search("'migration' has succeeded twice.* without its latest store", caplog.text)


async def test_a_singleton_is_reported_when_its_two_runners_meet(gossip_network, caplog):
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b") as b:
        for member in (a, b):
            member.add_singleton("poller", trio.sleep_forever)
        await trio.sleep(6)
        await a.join(["b:7946"])
        await trio.sleep(2)
    assert "the job 'poller' has had two runners; check its effects" in caplog.text


@pytest.mark.long
async def test_a_doubled_period_is_reported_if_the_latency_varies(gossip_network, caplog):
    """The testing guide advises this, because exact clocks give both sides the same record."""
    gossip_network.slow((0.001, 0.002))
    async with gossip_network.clusters(*"abcd") as members:
        for member in members:
            member.add_every("report", 5, trio.sleep, 1, majority_of=1)
        await trio.sleep(7)
        assert repeats(*members) == 0
        with gossip_network.partition(["a", "b"], ["c", "d"]):
            await trio.sleep(30)
        with trio.fail_after(20):
            await until(lambda: repeats(*members), step=0.5)
    assert re.search("the job 'report' (has run twice for 20|has had two runners)", caplog.text)


@pytest.mark.long
async def test_each_once_only_job_is_named_if_its_runs_overlap(gossip_network, nursery, caplog):
    keys = [f"migration-{number}" for number in range(40)]  # more than a datagram holds
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b") as b:
        for member in (a, b):
            for key in keys:
                nursery.start_soon(partial(migrate, member, trio.sleep_forever, key=key))
            await trio.sleep(6)
        await a.join(["b:7946"])
        await trio.sleep(2)
        assert "start again" not in caplog.text, "one run of each job goes on"
    assert set(re.findall("the job '(.*)' has had two runners", caplog.text)) == set(keys)


async def test_only_once_only_jobs_are_all_named(nursery, autojump_clock):
    me = await ScriptedCluster.start(nursery)
    reports = me.features.jobs.reports

    def count_lines(prefix, *, is_once):
        me.warnings.clear()
        before = repeats(me.cluster)
        for number in range(20):
            reports.ran_twice(f"{prefix}-{number}", Repeat.TWO_RUNNERS, 0, is_once=is_once)
        assert repeats(me.cluster) == before + 20
        return len(me.warnings)

    assert count_lines("tenant", is_once=False) == REPEATS_NAMED_MAX + 1 <= 10
    assert count_lines("migration", is_once=True) == 20
    assert count_lines("other", is_once=False) == 0, "the line for further jobs is in the log"
    await trio.sleep(REPEATS_SECONDS)
    assert count_lines("other", is_once=False) == REPEATS_NAMED_MAX + 1


@pytest.mark.parametrize(
    ("work", "lines"),
    [("ends in time", 0), ("is cancelled", 1), ("raises", 1), ("goes on", 1), ("stops late", 1)],
)
async def test_a_leave_names_the_once_only_run_that_it_cuts_off(
    gossip_network, nursery, caplog, work, lines
):
    begun = trio.Event()

    async def function():
        begun.set()
        with trio.CancelScope(shield=work in ("goes on", "stops late")):
            await trio.sleep(0.5 if work in ("ends in time", "raises") else 3)
        if work == "raises":
            raise KeyError
        if work == "stops late":
            await trio.sleep_forever()

    async with gossip_network.clusters("a", drain_timeout=1) as (a,):
        nursery.start_soon(migrate, a, function)
        await begun.wait()
        await a.leave()
        assert caplog.text.count(CUT_OFF) == lines
        await trio.sleep(3)
    assert caplog.text.count(CUT_OFF) == lines


@pytest.mark.parametrize(
    ("has_started", "is_done", "is_named"),
    [(True, False, True), (False, False, False), (True, True, False)],
)
async def test_a_run_is_not_cut_off_if_it_never_began_or_another_has_succeeded(
    nursery, autojump_clock, caplog, has_started, is_done, is_named
):
    me = await ScriptedCluster.start(nursery)
    calls = me.features.jobs
    job = calls.board.offer(JobSpec("migration", is_once=True), 0)
    calls.board.tables.learn(job.name, JobRecord(is_done=is_done))
    me.features.readiness.set_leaving(True)
    run = RunState(job.spec, job)
    run.has_started = has_started
    calls._report_cut_off(job, run)
    assert (CUT_OFF in caplog.text) == is_named


async def test_a_leave_names_no_other_kind_of_job(gossip_network, caplog):
    async with gossip_network.clusters("a", drain_timeout=1) as (a,):
        a.add_singleton("poller", trio.sleep_forever)
        a.add_every("report", 1, trio.sleep_forever)
        await trio.sleep(8)
        await a.leave()
    assert "once-only" not in caplog.text


async def test_a_run_is_named_if_the_program_cancels_it_on_its_way_out(gossip_network, caplog):
    async with gossip_network.clusters("a") as (a,):
        with trio.move_on_after(8):
            await a.run_once("migration", trio.sleep_forever)
    (line,) = caplog.messages
    assert line.startswith("a call was cancelled before the once-only job 'migration' has")


@pytest.mark.long
async def test_a_job_behind_a_link_that_stays_cut_names_the_member(gossip_network, caplog):
    async with gossip_network.clusters(*"abc") as (a, _, _):
        gossip_network.partition("a", "b")
        with gossip_network.partition("a", "c"):
            await trio.sleep(15)
        await trio.sleep(10)
        a.add_singleton("report", trio.sleep_forever)
        await trio.sleep(a.config.job_patience)
        assert "cannot run" not in caplog.text
        await trio.sleep(10)
    assert "this member cannot run 'report': waiting for b to respond" in caplog.text
