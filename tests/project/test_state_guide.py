"""The counter that the guide to shared state advises keeps every increment."""

import pytest
import trio

from trio_gossip import open_member

pytestmark = pytest.mark.long


async def program(_name):
    async with open_member(join=["a", "b"]):
        await trio.sleep_forever()


def key_of(member):
    return f"count/{member.name}/{member.life}"


def add(cluster, amount):
    key = key_of(cluster.local)
    cluster.shared.set_json(key, cluster.shared.get_json(key, default=0) + amount)


def fold(cluster):
    in_use = {key_of(member) for member in cluster.members()}
    for item in cluster.shared.items("count/"):
        if item.key not in in_use:
            add(cluster, item.json())
            cluster.shared.delete(item.key)


def counts(cluster):
    return sorted(item.json() for item in cluster.shared.items("count/"))


async def test_a_count_survives_a_restart_in_a_partition_and_a_fold(gossip_network):
    async with gossip_network.programs(program, "a", "b") as (a, b):
        add(a, 100)
        add(b, 10)
        await trio.sleep(1)
        with gossip_network.isolate("a"):
            a = await gossip_network.restart("a")
            add(a, 1)
        await trio.sleep(20)
        assert counts(a) == counts(b) == [1, 10, 100]

        fold(b)
        await trio.sleep(1)
        assert counts(a) == [1, 110]
