"""What the members do when one was paused, was on the other side of a partition, or has gone."""

from __future__ import annotations

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.expiring.writing import keys, write


def record_readiness(member, observe=lambda: None):
    """Return a list that gets the readiness, and an observation, at each change of the former."""
    seen = []

    def record():
        if member.is_ready != (seen[-1][0] if seen else True):
            seen.append((member.is_ready, observe()))

    driver_of(member).features.readiness.listeners.append(record)
    return seen


@pytest.mark.long
@pytest.mark.parametrize("seconds", [20, 400])
async def test_a_member_that_failed_in_a_pause_is_unready_until_it_has_caught_up(
    gossip_network, seconds
):
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        await write(a, "earlier")
        away = record_readiness(c, lambda: (keys(c).get("token"), c.shared.get("flag")))
        others = [record_readiness(a), record_readiness(b)]
        with gossip_network.pause("c"):
            await trio.sleep(seconds)
            a.shared.set("flag", b"on")
            assert await write(a, "token") == ()
        await trio.sleep(15)
        assert [is_ready for is_ready, _ in away] == [False, True]
        assert away[-1] == (True, (b"v", b"on"))
        assert others == [[], []]


@pytest.mark.long
async def test_a_pause_without_a_failure_leaves_a_member_ready(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, _, c):
        await write(a, "earlier")
        seen = record_readiness(c)
        with gossip_network.pause("c"):
            await trio.sleep(6)
        await trio.sleep(5)
        assert seen == []


@pytest.mark.long
async def test_both_sides_of_a_partition_stay_ready_also_while_it_heals(gossip_network):
    async with gossip_network.clusters("a", "b", "c", "d") as members:
        a, _, c, _ = members
        await write(a, "earlier")
        with gossip_network.pause("c"):  # an old pause must not explain the later failure
            await trio.sleep(5)
        await trio.sleep(15)
        seen = [record_readiness(member) for member in members]
        with gossip_network.partition({"a", "b"}, {"c", "d"}):
            await trio.sleep(30)
            assert await write(a, "token") == ()
        await gossip_network.wait_agreed()
        await trio.sleep(15)
        assert keys(c).get("token") == b"v"
        assert seen == [[], [], [], []]


def comparisons(member):
    return member.statistics().engine.counters.get("expiring_comparisons", 0)


async def comparisons_after(end, members):
    """Return how many comparisons each member makes because of ``end()``."""
    before = [comparisons(member) for member in members]
    await end()
    await trio.sleep(5)
    return [comparisons(member) - count for member, count in zip(members, before, strict=True)]


@pytest.mark.long
@pytest.mark.parametrize("ttl", [3600, 1])
async def test_a_leave_costs_few_comparisons_and_a_crash_one_with_each_peer(gossip_network, ttl):
    async with gossip_network.clusters(*"abcdefg", state_clock_skew=2) as (a, b, *others):
        for writer in (a, b):
            writer.expiring("keys", ttl=ttl).set(writer.local.name, b"v")
        await trio.sleep(12 if ttl == 1 else 2)  # by then, no member has a record of a short ttl
        assert max(await comparisons_after(a.leave, [b, *others])) <= 3
        costs = await comparisons_after(lambda: gossip_network.crash("b"), others)
        assert min(costs) >= len(others) - 1


@pytest.mark.long
@pytest.mark.parametrize("seconds", [20, 50])
@pytest.mark.history(2)
async def test_a_member_catches_up_also_if_the_first_key_was_written_in_its_pause(
    gossip_network, seconds
):
    async with gossip_network.clusters("a", "b", "c") as (a, _, c):
        away = record_readiness(c, lambda: keys(c).get("token"))
        with gossip_network.pause("c"):
            await trio.sleep(seconds)
            assert await write(a, "token") == ()
        await trio.sleep(15)
        assert away[1:] == [(True, b"v")]


@pytest.mark.long
async def test_a_fatal_pause_starts_no_replication_in_a_cluster_without_keys(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as members:
        away = record_readiness(members[2])
        with gossip_network.pause("c"):
            await trio.sleep(20)
        await trio.sleep(5)
        assert [is_ready for is_ready, _ in away] == [False, True]
        assert not any(driver_of(member).features.expiring.mesh.senders for member in members)
