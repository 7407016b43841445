"""A replica's promises when a fault meets a start, a burst or a stop."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.runtime.replicas.deployment import Process, deploy, on_both_loops, play, ranked
from tests.slow_lines import slow_lines
from tests.tiers import first_in_ci
from trio_gossip import GossipError
from trio_gossip.services._topics import log, wire

pytestmark = pytest.mark.long


@pytest.mark.parametrize("writer", first_in_ci(2, range(4)))
async def test_a_burst_that_every_reader_has_missed_is_repaired(
    gossip_network, monkeypatch, writer
):
    monkeypatch.setattr(log, "LOG_BYTES_MAX", log.LOG_BYTES_MAX // 8)
    monkeypatch.setattr(wire, "UNSENT_BYTES_MAX", wire.UNSENT_BYTES_MAX // 8)
    slow_lines(monkeypatch, mbit=12, buffer_bytes=2**15)
    async with deploy(gossip_network) as site:
        holders = await site.holders("a", "b", "c", "d")
        for holder in holders:
            holder.snapshots_merged = 0
        padding = b"x" * 125_000
        for number in range(40):  # more than the topic's log keeps
            holders[writer].replica.publish(padding)
            if number == 20:
                holders[writer].write(b"middle")
            await site.sleep(0.001)  # or else the writer has a gap too, in its own subscription
        await site.until_all_have(b"middle", *holders, within=20)
        assert all(each.snapshots_merged for each in holders if each is not holders[writer])


@pytest.mark.parametrize("rank", [0, 2])
async def test_a_last_delta_that_reached_only_the_heir_reaches_all(gossip_network, rank):
    async with deploy(gossip_network) as site:
        a, *others = await site.holders("a", "b", "c", "d")
        heir = ranked(others)[rank]
        site.network.partition("a", [each.name for each in others if each is not heir])
        a.write(b"last")
        await site.terminate(a)
        await site.until_all_have(b"last", *others, within=30)


@on_both_loops
def test_a_panic_of_a_native_merge_stops_no_member(kit):
    async def scene(site):
        class Panic(BaseException):
            """An error like PyO3's, which is no ``Exception``."""

        def merge(data):
            if b"poison" in data:
                raise Panic
            Process.merge(b, data)

        (a,) = await site.holders("a")
        b = await site.bystander("b")
        b.merge = merge
        await b.replicate()
        a.replica.publish(b"delta poison")
        await site.sleep(1)
        a.write(b"next")
        await site.until_all_have(b"next", b)

    play(scene, kit)


async def test_a_call_that_is_cancelled_during_its_merge_returns_or_can_be_repeated(gossip_network):
    async with deploy(gossip_network) as site:
        await site.holders("a")
        b = await site.bystander("b")
        with trio.CancelScope() as scope:
            b.merge = lambda data: scope.cancel()
            await b.replicate()
        assert b.replica or await b.replicate()


async def test_a_minority_hands_over_among_itself(gossip_network):
    async with deploy(gossip_network) as site:
        site.settings["quorum"] = ["a", "b", "c", "d", "e"]
        a, b, _ = await site.holders("a", "b", "c")
        await site.network.crash("c")
        await site.sleep(30)
        a.last_words = {b"last"}
        await site.terminate(a)
        assert b"last" in b.words


@on_both_loops
def test_every_delta_that_a_leave_accepts_reaches_a_newcomer(kit):
    async def scene(site):
        site.network.set_faults(latency=0.05)
        (a,) = await site.holders("a")
        b = await site.open("b", replicates=True)
        await site.network.wait_agreed()
        accepted = set()

        async def keep_writing():
            with suppress(GossipError):
                for number in range(1000):
                    a.write(b"%d" % number)
                    accepted.add(b"%d" % number)
                    await site.sleep(0.02)

        await site.together(keep_writing, a.cluster.leave)
        await site.until(lambda: accepted <= b.words)

    play(scene, kit)


@on_both_loops
def test_a_stop_ends_a_call_without_a_limit(kit):
    async def scene(site):
        site.settings["quorum"] = ["a", "b", "plain"]
        a = await site.open("a", replicates=True)
        await site.sleep(2)
        await site.network.terminate("a", grace=3)
        assert a.replica is None

    play(scene, kit)


async def test_a_hand_over_turns_from_an_heir_that_falls_silent(gossip_network):
    async with deploy(gossip_network) as site:
        site.network.set_faults(latency=0.02)
        a, *heirs = await site.holders("a", "b", "c")
        a.last_words = {b"last"}
        silent, other = ranked(heirs)

        async def cut():
            await site.sleep(0.05)
            site.network.partition("a", silent.name)

        await site.together(cut, partial(site.terminate, a))
        await site.until_all_have(b"last", other)


@on_both_loops
def test_a_member_that_loads_does_not_hold_up_other_topics(kit):
    async def scene(site):
        await site.holders("a")
        b = await site.bystander("b")
        await site.bystander("plain")
        site.network.add_host("c")
        site.network.partition("a", ["b", "c"])
        await b.replicate(timeout=1, required=False)
        c = await site.open("c", replicates=True)
        with c.cluster.subscribe("other") as messages:
            await site.sleep(12)
            for _ in range(30):
                b.replica.publish(bytes(1_000_000))
                await site.sleep(0.05)
            b.cluster.publish("other", b"x")
            began = site.network.now
            await anext(messages)
            assert site.network.now - began < 1

    play(scene, kit)


async def test_a_stop_during_the_successors_slow_loading_keeps_the_state(
    gossip_network, monkeypatch
):
    async with deploy(gossip_network) as site:
        slow_lines(monkeypatch, mbit=1)
        await site.holders("a", word=b"x" * 900_000)
        b = await site.open("b", replicates=True)
        await site.sleep(1)
        await site.network.terminate("a")
        await site.until(lambda: b.replica)
        assert len(b.at_return) == 1
