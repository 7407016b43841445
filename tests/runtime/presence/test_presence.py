"""Tests of presence with real clusters in virtual time."""

import random
from contextlib import ExitStack

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import LocalProtocolError, MemberFailed, Present
from trio_gossip.services._presence import tables
from trio_gossip.services._presence.service import Presence
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

ANN = Present("ann", "a", b"")


def counters(cluster):
    return cluster.statistics().engine.counters


def enter_many(stack, cluster, room, count):
    for number in range(count):
        stack.enter_context(cluster.presence.enter(room, f"user-{number}"))


def is_idle(cluster):
    service = driver_of(cluster).features.presence._service
    return not (service._sessions or service._replicas) and service._deadline == float("inf")


@pytest.mark.long
async def test_a_list_is_sorted_and_has_one_entry_for_each_block(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        with b.presence.enter("lobby", "bob", b"x"), a.presence.enter("lobby", "ann"):
            with a.presence.enter("lobby", "ann"), a.presence.enter("other", "eve"):
                assert a.presence.list("lobby") == (ANN, ANN)
                await trio.sleep(0.1)
                assert c.presence.list("lobby") == (ANN, ANN, Present("bob", "b", b"x"))
                assert not c.state.items()
            await trio.sleep(0.1)
            assert [each.who for each in c.presence.list("lobby")] == ["ann", "bob"]
            assert c.presence.list("other") == ()


async def test_changes_yields_the_current_list_and_then_only_the_newest(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with a.presence.changes("lobby") as lists:
            assert await anext(lists) == ()
            with a.presence.enter("lobby", "gone again"), a.presence.enter("other", "eve"):
                pass
            with trio.move_on_after(1):
                pytest.fail(f"received {await anext(lists)} although nothing changed")
            with a.presence.enter("lobby", "ann"), a.presence.enter("lobby", "ann"):
                assert await anext(lists) == (ANN, ANN)
            assert await anext(lists) == ()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(anext, lists, None)
                await trio.sleep(1)
                lists.close()
        unclosed = a.presence.changes("lobby")
    assert [each async for each in unclosed] == []


@pytest.mark.long
async def test_entries_are_gone_when_the_failure_is_reported(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with a.presence.enter("lobby", "ann"), b.events() as events:
            await trio.sleep(0.1)
            assert b.presence.list("lobby") == (ANN,)
            await gossip_network.crash("a")
            async for event in events:
                if isinstance(event, MemberFailed):
                    break
            assert b.presence.list("lobby") == ()


@pytest.mark.long
async def test_a_quick_restart_shows_none_of_the_old_entries_and_learns_the_others(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with a.presence.enter("lobby", "ann"), b.presence.enter("lobby", "bob"):
            await trio.sleep(0.1)
            again = await gossip_network.restart("a")
            await trio.sleep(0.3)
            bob = Present("bob", "b", b"")
            assert again.presence.list("lobby") == b.presence.list("lobby") == (bob,)


@pytest.mark.long
async def test_a_member_that_joins_is_sent_the_entries(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        with a.presence.enter("lobby", "ann"):
            async with gossip_network.cluster("c", join="b") as c:
                await trio.sleep(0.3)
                assert c.presence.list("lobby") == (ANN,)


@pytest.mark.long
async def test_entries_return_after_a_paused_member_was_declared_failed(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, _):
        with a.presence.enter("lobby", "ann"):
            await trio.sleep(0.1)
            with gossip_network.pause("a"):
                await b.wait_member("a", state="failed")
                assert b.presence.list("lobby") == ()
            await b.wait_member("a")
            await trio.sleep(1.5)
            assert b.presence.list("lobby") == (ANN,)


@pytest.mark.long
async def test_after_leave_and_join_the_entries_that_remain_return(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with a.presence.enter("lobby", "ann"), b.presence.enter("lobby", "bob"):
            with a.presence.enter("lobby", "eve"):
                await trio.sleep(0.1)
                await a.leave()
                assert a.presence.list("lobby") == ()
                assert [each.who for each in b.presence.list("lobby")] == ["bob"]
            with pytest.raises(LocalProtocolError, match="has left"), a.presence.enter("r", "x"):
                pass
            await a.join([gossip_network.address("b")])
            await trio.sleep(1.5)
            both = (ANN, Present("bob", "b", b""))
            assert a.presence.list("lobby") == b.presence.list("lobby") == both


@pytest.mark.long
async def test_a_cluster_without_presence_does_not_load_it(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        await gossip_network.restart("b")
        await trio.sleep(5)
        assert is_idle(a)
        assert is_idle(b)


@pytest.mark.long
async def test_a_member_without_the_capability_is_sent_nothing(gossip_network, monkeypatch):
    async with gossip_network.clusters("a") as (a,):
        monkeypatch.setattr(Presence, "capability", 0)
        async with gossip_network.cluster("old", join="a") as old:
            with a.presence.enter("lobby", "ann"):
                await trio.sleep(5)
            assert is_idle(old)


@pytest.mark.long
async def test_one_change_among_ten_thousand_entries_is_one_small_update(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with ExitStack() as stack:
            enter_many(stack, a, "big", 10_000)
            await trio.sleep(1)
            assert len(b.presence.list("big")) == 10_000
            before = counters(a)["presence_update"]
            with a.presence.enter("lobby", "ann"):
                await trio.sleep(1)
                assert b.presence.list("lobby") == (ANN,)
                assert counters(a)["presence_update"] == before + 1


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("", "ann"), LocalProtocolError),
        (("r", "é" * 128), LocalProtocolError),
        (("r", "\ud800"), LocalProtocolError),
        (("r", "ann", bytes(1025)), LocalProtocolError),
        ((7, "ann"), TypeError),
        (("r", "ann", "text"), TypeError),
    ],
)
async def test_an_invalid_entry_raises_and_changes_nothing(gossip_network, arguments, error):
    async with gossip_network.clusters("a") as (a,):
        with pytest.raises(error), a.presence.enter(*arguments):
            pass
        assert a.presence.list("r") == ()


@pytest.mark.long
async def test_the_largest_entry_arrives_although_it_fits_no_datagram(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with a.presence.enter("r" * 255, "w" * 255, bytes(1024)):
            await trio.sleep(0.1)
            assert b.presence.list("r" * 255) == (Present("w" * 255, "a", bytes(1024)),)


async def test_one_entry_over_the_limit_raises(gossip_network, monkeypatch):
    monkeypatch.setattr(tables, "ENTRIES_MAX", 3)
    async with gossip_network.clusters("a") as (a,):
        with (
            ExitStack() as stack,
            pytest.raises(LocalProtocolError, match="at most 3 presence entries"),
        ):
            enter_many(stack, a, "lobby", 4)


@pytest.mark.parametrize("wire", ["memberlist", "serf"])
async def test_the_memberlist_and_serf_wires_reject_presence(gossip_network, wire):
    async with gossip_network.clusters("a", wire=wire) as (a,):
        with pytest.raises(LocalProtocolError, match="wire has no presence"):
            a.presence.list("lobby")


@pytest.mark.long
def test_presence_works_on_the_asyncio_network(gossip_seed):
    network = AsyncioNetwork(gossip_seed)

    async def main():
        async with network.clusters("a", "b") as (a, b):
            with b.presence.changes("lobby") as lists, a.presence.enter("lobby", "ann"):
                assert [await anext(lists), await anext(lists)] == [(), (ANN,)]
                await network.crash("a")
                assert await anext(lists) == ()

    network.run(main)


@pytest.mark.long
@pytest.mark.history(2)
def test_all_lists_converge_after_a_random_history(gossip_seed, monkeypatch):
    monkeypatch.setattr(tables, "REMOVED_MAX", 40)
    network, rng, names = GossipNetwork(gossip_seed), random.Random(gossip_seed), list("abcd")
    held = {name: [] for name in names}

    def churn(name):
        for _ in range(rng.choice((1, 3, 150))):
            if held[name] and rng.random() < 0.5:
                held[name].pop(rng.randrange(len(held[name])))[0].__exit__()
                continue
            room, who, value = rng.choice("xy"), f"u{rng.randrange(50)}", bytes(rng.randrange(40))
            block = network.cluster_of(name).presence.enter(room, who, value)
            block.__enter__()
            held[name].append((block, room, Present(who, name, value)))

    async def disturb(name, others):
        kind = rng.choice(("crash", "deploy", "pause", "partition", "cut", "rejoin", "none"))
        if kind in ("deploy", "rejoin"):
            await network.cluster_of(name).leave()
        with ExitStack() as faults:
            if kind == "crash":
                await network.crash(name)
            elif kind == "pause":
                faults.enter_context(network.pause(name))
            elif kind == "partition":
                faults.enter_context(network.partition(name, others))
            elif kind == "cut":
                faults.enter_context(network.cut(name, others[0]))
            faults.enter_context(network.lossy(rng.choice((0.0, 0.3))))
            faults.enter_context(network.duplicating(0.2))
            faults.enter_context(network.reordering(0.3))
            for _ in range(4):
                churn(rng.choice(names if kind in ("partition", "cut", "none") else others))
                await trio.sleep(rng.choice((0.001, 0.03, 5.0)))
        if kind in ("crash", "deploy"):
            held[name].clear()
            await network.restart(name)
        elif kind == "rejoin":
            await network.cluster_of(name).join([network.address(others[0])])

    async def main():
        async with network.clusters(*names):
            for _ in range(5):
                for _ in range(2):
                    name, *others = rng.sample(names, len(names))
                    await disturb(name, others)
                await network.wait_agreed()
                await trio.sleep(4)  # less than a refresh, which would hide a missed repair
                for room in "xy":
                    entries = [each for name in names for _, at, each in held[name] if at == room]
                    for name in names:
                        assert list(network.cluster_of(name).presence.list(room)) == sorted(entries)

    network.run(main)


@pytest.mark.long
def test_all_entries_return_after_a_pause_between_an_update_and_its_acknowledgement(monkeypatch):
    test_all_lists_converge_after_a_random_history(1799120141648, monkeypatch)
