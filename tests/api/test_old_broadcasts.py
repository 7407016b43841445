"""Random histories: old broadcasts reach no new process, and wanted ones still arrive."""

import random
from collections import defaultdict
from contextlib import asynccontextmanager

import pytest
import trio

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


def count_stranded(member):
    return member.statistics().engine.counters.get("broadcast_stranded", 0)


@pytest.mark.parametrize("names", ["a", "ab"])
@pytest.mark.history(4, quick=0)
async def test_restarted_processes_get_no_old_serf_event(gossip_network, names):
    network = gossip_network
    async with open_shop(network, names, {"wire": "serf"}) as (boss, heard):
        boss.broadcast(b"old", name="restart")
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(network.terminate, name)
        await network.run_for(60)
        with network.isolate("boss"):  # so that they subscribe before they join, as an agent does
            for name in names:
                await network.restart(name)
        await network.run_for(30)
        boss.broadcast(b"new", name="restart")
        await network.run_for(5)
        assert heard == {name: {b"new"} for name in names}
        assert count_stranded(boss) == 1  # Intents do not count.


@pytest.mark.long
async def test_a_serf_query_does_not_outlast_its_last_recipient(gossip_network):
    async with gossip_network.clusters("a", "b", wire="serf") as (a, b):

        @b.answers("restart")
        async def restart(_request):
            return b""

        await a.ask("b", "restart", b"")
        await b.leave()
        await gossip_network.run_for(5)
        assert count_stranded(a) == 1


async def test_a_serf_event_made_while_alone_stays_queued(gossip_network):
    async with gossip_network.cluster("a", wire="serf") as member:
        member.broadcast(b"", name="started")
        await gossip_network.run_for(5)
        assert not count_stranded(member)
