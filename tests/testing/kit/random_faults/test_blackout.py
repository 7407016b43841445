"""A power cut of all hosts, after which the network comes late."""

from contextlib import AsyncExitStack

import anyio
import pytest

from tests.testing.kit.random_faults.programs import ON_BOTH, reported
from tests.testing.kit.random_faults.scripted import plan, script
from trio_gossip import open_member
from trio_gossip.services._jobs.hosts import Hosts

pytestmark = pytest.mark.long

HOSTS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
PATIENCE = 6


async def play(network, seconds):
    """Return the most runners that a singleton has had, and the starts of the processes."""
    runners, counts, starts = [], [], []

    async def consume(name):
        runners.append(name)
        counts.append(len(runners))
        network.note("consumes")
        try:
            await anyio.sleep_forever()
        finally:
            runners.remove(name)

    async def program(name):
        starts.append(name)
        options = {"cluster": "shop", "join": list(HOSTS.values()), "job_patience": PATIENCE}
        async with open_member(name, **options) as cluster:
            cluster.add_singleton("orders", consume, name)
            await anyio.sleep_forever()

    async with AsyncExitStack() as stack:
        for name, host in HOSTS.items():
            await stack.enter_async_context(network.programs(program, name, host=host))
        await network.wait_agreed()
        async with network.random_faults("blackout", up_to={"blackout": 4 * PATIENCE}):
            await network.run_for(seconds)
        await network.run_for(2 * PATIENCE)
        assert len(runners) == 1
    return max(counts), starts


@pytest.mark.history(8, quick=0)
async def test_a_singleton_keeps_one_runner_through_blackouts(gossip_network):
    most, starts = await play(gossip_network, 30)
    assert most == 1
    assert len(starts) == len(HOSTS) * (1 + reported(gossip_network).count("blackout"))


@ON_BOTH
def test_a_blackout_finds_members_that_do_not_wait_for_their_network(new_network, monkeypatch):
    monkeypatch.setattr(Hosts, "wait_for_network", lambda self, until: None)
    script(monkeypatch, plan("blackout", seconds=2 * PATIENCE))
    network = new_network(0)
    most, _ = network.run(play, network, 3 * PATIENCE)
    assert most == len(HOSTS)
    assert "blackout: a, b, c restart without a network for 12 s" in reported(network)
