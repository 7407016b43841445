"""Tests that the story calls a write of a killed process lost only if no peer receives it."""

from __future__ import annotations

import pytest

from tests.testing.kit.test_story import forever, story
from trio_gossip import open_member

pytestmark = pytest.mark.long

KEY = "'key' in the map 'seen'"
LOST = "b dies before any peer has its change of"
ARRIVES = "b dies, but a peer still receives its change of"


def seen(member):
    return member.expiring("seen", ttl=600)


def deaths(network):
    return [line for line in story(network, "write") if " dies" in line]


async def open_connections(network, writer):
    seen(writer).set("key", b"old")
    await network.run_for(3)


@pytest.mark.parametrize("is_deletion", [False, True])
@pytest.mark.parametrize("delay", ["slow link", "paused receiver"])
async def test_a_write_that_arrives_after_the_crash_is_not_lost(gossip_network, delay, is_deletion):
    async with gossip_network.clusters("a", "b") as (a, b):
        await open_connections(gossip_network, b)
        with gossip_network.slow(2) if delay == "slow link" else gossip_network.pause("a"):
            if is_deletion:
                seen(b).delete("key")
            else:
                seen(b).set("key", b"new")
            await gossip_network.run_for(0.0001)
            await gossip_network.crash("b")
            await gossip_network.run_for(1)
            assert deaths(gossip_network) == [f"{LOST} {KEY}"]
        await gossip_network.run_for(3)
        assert seen(a).get("key") == (None if is_deletion else b"new")
    assert deaths(gossip_network) == [f"{ARRIVES} {KEY}"]


@pytest.mark.parametrize("is_cut_first", [False, True])
async def test_the_story_agrees_with_the_peer_after_a_cut_has_healed(gossip_network, is_cut_first):
    async with gossip_network.clusters("a", "b") as (a, b):
        await open_connections(gossip_network, b)
        gossip_network.slow(0.05)
        if is_cut_first:
            gossip_network.cut("b", "a")
        seen(b).set("key", b"new")
        await gossip_network.run_for(0.0001)
        gossip_network.cut("b", "a")
        await gossip_network.crash("b")
        await gossip_network.run_for(1)
        gossip_network.heal()
        await gossip_network.run_for(5)
        verdict = ARRIVES if seen(a).get("key") == b"new" else LOST
    assert deaths(gossip_network) == [f"{verdict} {KEY}"]


async def test_only_the_writes_that_never_arrive_stay_named(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        await open_connections(gossip_network, b)
        gossip_network.slow(0.5)
        seen(b).set("sent", b"1")
        seen(b).set("key", b"sent")
        await gossip_network.run_for(0.3)
        seen(b).set("key", b"too late")
        await gossip_network.crash("b")
        await gossip_network.run_for(0.3)
        gossip_network.isolate("b")
        await gossip_network.run_for(3)
        assert (seen(a).get("sent"), seen(a).get("key")) == (b"1", b"sent")
    assert deaths(gossip_network) == [f"{LOST} {KEY}"]


@pytest.mark.parametrize(
    ("keys_of", "key"), [(seen, KEY), (lambda member: member.shared, "the shared key 'key'")]
)
@pytest.mark.parametrize("store", [None, "gossip.db"])
async def test_a_successor_saves_a_write_by_restoring_it_but_not_by_repeating_it(
    gossip_network, keys_of, key, store
):
    async with gossip_network.clusters("a", "b", store=store) as (a, b):
        with gossip_network.isolate("b"):
            keys_of(b).set("key", b"1")
            await gossip_network.run_for(3)
            await gossip_network.crash("b")
            await gossip_network.run_for(30)
            successor = await gossip_network.restart("b", join=())
            if store is None:
                keys_of(successor).set("key", b"1")
            await gossip_network.run_for(1)
            assert deaths(gossip_network)[0].startswith(LOST)
        await successor.join([gossip_network.address("a")])
        await gossip_network.run_for(10)
        assert keys_of(a).get("key") == b"1"
    assert deaths(gossip_network) == [f"{LOST if store is None else ARRIVES} {key}"]


@pytest.mark.parametrize("keys_of", [seen, lambda member: member.shared])
async def test_a_write_that_only_the_successor_has_is_still_lost(gossip_network, keys_of):
    async def main(_name):
        async with open_member(join=["a"], store="gossip.db"):
            await forever()

    async with gossip_network.programs(main, "a", "b") as (_, b):
        await gossip_network.wait_agreed()
        gossip_network.isolate("b")
        keys_of(b).set("key", b"1")
        await gossip_network.run_for(3)
        successor = await gossip_network.restart("b")
        await gossip_network.run_for(1)
        assert keys_of(successor).get("key") == b"1"
        assert deaths(gossip_network)[0].startswith(LOST)
