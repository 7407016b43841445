"""What a periodic job runs and reports after a wrong clock. A period is ten seconds."""

import pytest

from trio_gossip import current_job
from trio_gossip.services._jobs import steps

pytestmark = pytest.mark.long


@pytest.fixture
def short_wait(monkeypatch):
    """Let a jump of a minute set a schedule back, so that an outage can outlast the jump."""
    monkeypatch.setattr(steps, "CLOCK_WAIT_SECONDS", steps.SKEW_SECONDS)


def offer(member, runs, **options):
    async def work():
        runs.append((member.local.name, round(current_job().period / 10)))

    member.add_every("report", 10, work, **options)


def missed(member):
    return member.statistics().engine.counters.get("job_missed", 0)


def skipped(runs):
    """Return the number of periods between the first and the last run that have not run."""
    periods = [period for _, period in runs]
    return periods[-1] - periods[0] + 1 - len(periods)


async def jump_ahead_and_back(network, runs):
    """Set the runner's clock ahead for a moment, keep only the last run, and return the runner."""
    await network.run_for(25)
    runner, _ = runs[-1]
    network.set_clock(runner, 100)
    await network.run_for(10)
    network.set_clock(runner, 0)
    await network.run_for(30)
    del runs[:-1]
    return runner


@pytest.mark.parametrize("seconds", [60, 3 * 3600])
async def test_a_job_waits_and_warns_until_a_clock_has_made_up_its_jump(
    gossip_network, caplog, seconds
):
    runs = []
    async with gossip_network.cluster("a") as a:
        offer(a, runs)
        await gossip_network.run_for(25)
        assert "clock" not in caplog.text
        before = len(runs)
        gossip_network.set_clock("a", -seconds)
        await gossip_network.run_for(20)
        assert "The schedule waits, so that no period runs twice" in caplog.text
        gossip_network.set_clock("a", -60)  # spares the test the rest of the hours
        await gossip_network.run_for(70)
        assert (len(runs), len(set(runs)), skipped(runs)) == (before + 3, before + 3, 0)
        assert missed(a) == 0


@pytest.mark.parametrize("ahead", [4 * 3600, 365 * 86_400])
async def test_a_job_goes_on_at_once_after_a_runner_whose_clock_was_far_ahead(
    gossip_network, ahead
):
    runs = []
    gossip_network.set_clock("b", ahead)
    async with gossip_network.clusters("a", "b") as (a, b):
        offer(b, runs, sticky=True)
        await gossip_network.run_for(25)
        offer(a, runs, sticky=True)
        await b.leave()
        await gossip_network.run_for(20)
        assert [name for name, _ in runs[-3:]] == ["b", "a", "a"]


@pytest.mark.usefixtures("short_wait")
@pytest.mark.parametrize("catch_up", [None, 600])
async def test_an_outage_after_a_fast_clock_is_reported(gossip_network, catch_up):
    runs = []
    async with gossip_network.cluster("a", store="gossip.db") as a:
        offer(a, runs, catch_up=catch_up)
        await jump_ahead_and_back(gossip_network, runs)
    await gossip_network.run_for(100)
    async with gossip_network.cluster("a", store="gossip.db") as a:
        offer(a, runs, catch_up=catch_up)
        await gossip_network.run_for(20)
        assert missed(a) == skipped(runs) > 0
        if catch_up is None:  # no period from before the offer runs late
            assert missed(a) == 10


@pytest.mark.usefixtures("short_wait")
@pytest.mark.parametrize("successor", ["runner", "standby"])
async def test_a_pause_after_a_fast_clock_is_reported(gossip_network, successor):
    runs = []
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b", join=["a"]) as b:
        offer(a, runs)
        offer(b, runs)
        runner = await jump_ahead_and_back(gossip_network, runs)
        standby = "b" if runner == "a" else "a"
        first, last = (runner, standby) if successor == "runner" else (standby, runner)
        missed_before = missed(a) + missed(b)
        with gossip_network.pause(last):
            with gossip_network.pause(first):
                await gossip_network.run_for(100)
            await gossip_network.run_for(60)
            assert missed(a) + missed(b) - missed_before == skipped(runs) > 0


async def test_the_successor_of_a_slow_clock_reports_no_period_that_has_run(gossip_network):
    runs = []
    async with gossip_network.cluster("a") as a:
        async with gossip_network.cluster("b", join=["a"]) as b:
            offer(b, runs, sticky=True)
            await gossip_network.run_for(25)
            offer(a, runs, sticky=True)
            gossip_network.set_clock("b", -20_000)
            await gossip_network.run_for(10)
            assert b.statistics().engine.counters["job_set_back"] == 1
        await gossip_network.run_for(20)
        assert runs[-1][0] == "a"
        assert missed(a) == 0


async def test_a_host_without_the_date_runs_no_period_until_its_clock_is_set(gossip_network):
    runs = []
    async with gossip_network.clusters("a", "b") as members:
        for member in members:
            offer(member, runs)
        await gossip_network.run_for(20)
        runner, _ = runs[-1]
        for ahead, is_runner in ((-gossip_network.time(), False), (0, True)):
            gossip_network.set_clock(runner, ahead)
            await gossip_network.run_for(20)
            assert (runs[-1][0] == runner) is is_runner
        assert (skipped(runs), sum(map(missed, members))) == (0, 0)
