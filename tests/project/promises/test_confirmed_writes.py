"""The recipes for revoked tokens and for flags in deploys, crashes and power cuts.

Once ``confirm`` has returned, no crash loses the write, and with stores no power cut of all members
does. Without a quorum, the manual does not promise that for a partition, a cut link or a pause.
But it does for a side with fewer than half of the hosts, whose pods may be replaced.
"""

import random

import pytest
import trio

from tests.project.promises.ledger import EACH_KIND, LOST, ONE_KIND_IN_CI, OTHER_KIND_IN_CI, Ledger
from tests.project.promises.verdicts import find_broken_promise
from trio_gossip import open_member
from trio_gossip.services._jobs.hosts import Hosts

NAMES = ["web-1", "web-2", "web-3"]
PODS = [*NAMES, "web-4", "web-5"]
POWER_CUTS = 3


def make_worker(ledger, seeds=NAMES, **options):
    async def worker(_name):
        async with open_member(join=seeds, **options) as cluster:
            await cluster.wait_ready()
            await ledger.serve(cluster)

    return worker


async def stop_at_random(network, seconds):
    async with network.random_faults("crash", "terminate", up_to={"crash": 9, "terminate": 9}):
        await network.run_for(seconds)


async def cut_power(network):
    """Kill all members at once, with what they were sending, and start them again."""
    with network.partition(*([name] for name in NAMES)):
        for name in NAMES:
            await network.crash(name)
        await network.run_for(1)
    async with trio.open_nursery() as nursery:
        for name in NAMES:
            nursery.start_soon(network.restart, name)
    await network.wait_agreed()


async def play_crashes(network, keys):
    ledger = Ledger(network, keys)
    network.slow((0.005, 0.05))
    async with network.programs(make_worker(ledger), *NAMES):
        await network.wait_agreed()
        await stop_at_random(network, 40)
        await ledger.stop_writing()
        ledger.check_kept(NAMES)
        ledger.check_never_stale()


async def play_power_cuts(network, keys):
    ledger = Ledger(network, keys)
    network.slow((0.005, 0.05))
    async with network.programs(make_worker(ledger, store="/data/gossip.db"), *NAMES):
        await network.wait_agreed()
        for _ in range(POWER_CUTS):
            await stop_at_random(network, 10)
            await ledger.wait_confirmation()
            await cut_power(network)
        await ledger.stop_writing()
        ledger.check_kept(NAMES)


async def play_split(network, keys):
    """Cut two of five pods off while they crash and restart, and then replace both."""
    ledger = Ledger(network, keys)
    small = random.Random(network.seed).sample(PODS, 2)
    network.slow((0.005, 0.05))
    async with network.programs(make_worker(ledger, PODS), *PODS):
        await network.wait_agreed()
        await network.run_for(2)
        with network.partition(small, [name for name in PODS if name not in small]):
            up_to = {"crash": 5, "terminate": 5}
            async with network.random_faults(*up_to, members=small[0], up_to=up_to):
                await network.run_for(20)
            for name in small:
                await network.crash(name)
        for name in small:
            await network.restart(name)
        await ledger.stop_writing()
        ledger.check_kept(PODS)


@pytest.mark.history(8, quick=0)
@ONE_KIND_IN_CI
async def test_a_confirmed_write_holds_through_deploys_and_crashes(gossip_network, keys):
    await play_crashes(gossip_network, keys)


@pytest.mark.slow
@EACH_KIND
def test_without_confirm_a_crash_loses_a_write(keys):
    find_broken_promise(LOST, play_crashes, keys.without_confirm())


@pytest.mark.history(8, quick=0)
@OTHER_KIND_IN_CI
async def test_with_stores_a_confirmed_write_survives_a_power_cut_of_all(gossip_network, keys):
    await play_power_cuts(gossip_network, keys)


@pytest.mark.slow
@EACH_KIND
def test_without_confirm_a_power_cut_loses_a_write_in_spite_of_stores(keys):
    find_broken_promise(LOST, play_power_cuts, keys.without_confirm())


@pytest.mark.history(4, quick=0)
@ONE_KIND_IN_CI
async def test_a_confirmed_write_outlives_the_pods_of_a_small_side(gossip_network, keys):
    await play_split(gossip_network, keys)


@pytest.mark.slow
@EACH_KIND
def test_without_the_count_of_hosts_a_small_side_loses_a_write(keys, monkeypatch):
    monkeypatch.setattr(Hosts, "outnumbered", lambda *_: None)
    find_broken_promise(LOST, play_split, keys)
