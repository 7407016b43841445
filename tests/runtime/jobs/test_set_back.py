"""What a periodic job reports when a gap follows a wrong clock. A period is ten seconds."""

import pytest

from trio_gossip import current_job

pytestmark = pytest.mark.long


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
            gossip_network.set_clock("b", -1000)
            await gossip_network.run_for(10)
            assert b.statistics().engine.counters["job_set_back"] == 1
        await gossip_network.run_for(20)
        assert runs[-1][0] == "a"
        assert missed(a) == 0
