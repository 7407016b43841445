"""Random histories: old broadcasts reach no new process, and wanted ones still arrive."""

import random
from collections import defaultdict
from contextlib import asynccontextmanager

import pytest

from trio_gossip import MessageReceived, open_member

SPREADING_SECONDS = 3

each_protocol = pytest.mark.parametrize(
    "options",
    [{}, {"broadcasts_in_order": True}, {"detector": "memberlist"}, {"wire": "memberlist"}],
    ids=["default", "ordered", "memberlist detector", "memberlist wire"],
)


@asynccontextmanager
async def open_shop(network, names, options):
    """Yield a member, and the payloads that the latest process of each of its peers received."""
    heard = defaultdict(set)

    async def worker(name):
        heard[name].clear()
        async with open_member(join=["boss"], **options) as cluster:
            with cluster.events() as events:
                async for event in events:
                    if isinstance(event, MessageReceived):
                        heard[name].add(event.payload)

    async with network.cluster("boss", **options) as boss, network.programs(worker, *names):
        await network.run_for(5)
        yield boss, heard


def broadcast_some(member, rng, options):
    """Broadcast a few payloads of random kinds, and return them."""
    sizes = [8] if "wire" in options else [8, 4000]
    payloads = [rng.randbytes(rng.choice(sizes)) for _ in range(rng.randint(1, 4))]
    for payload in payloads:
        member.broadcast(payload, rng.choice([None, payload[:8]]))
    return set(payloads)


@each_protocol
@pytest.mark.history(6, quick=0)
async def test_restarted_processes_get_only_new_broadcasts(gossip_network, options):
    network = gossip_network
    rng = random.Random(network.seed)
    names = ["a", "b", "c"][: rng.randint(1, 3)]
    async with open_shop(network, names, options) as (boss, heard):
        broadcast_some(boss, rng, options)
        stopped = rng.sample(names, rng.randint(1, len(names)))
        for name in stopped:
            await network.run_for(rng.uniform(0, 0.1))
            await rng.choice([network.terminate, network.terminate, network.crash])(name)
        await network.run_for(rng.choice([SPREADING_SECONDS, 20, 70]))
        for name in stopped:
            await network.restart(name)
        await network.run_for(10)
        new = broadcast_some(boss, rng, options)  # These would reveal a gap, and start its repair.
        await network.run_for(10)
        for name in stopped:
            assert heard[name] == new


@each_protocol
@pytest.mark.history(4, quick=0)
async def test_a_short_partition_strands_no_broadcast(gossip_network, options):
    network = gossip_network
    rng = random.Random(network.seed)
    names = ["a", "b", "c"][: rng.randint(1, 3)]
    async with open_shop(network, names, options) as (boss, _):
        with network.isolate(rng.choice(["boss", *names])):
            for _ in range(rng.randint(1, 25)):
                broadcast_some(boss, rng, options)
                await network.run_for(rng.random())
        await network.run_for(10)
        assert not boss.statistics().engine.counters.get("broadcast_stranded")
