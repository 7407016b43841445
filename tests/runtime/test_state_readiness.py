"""A member is ready only once it has the cluster's state, and is ready in bounded time anyway."""

from contextlib import AsyncExitStack, suppress

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.state_holds import counter, fill, watch_holds
from tests.tiers import first_quick
from trio_gossip import JoinError
from trio_gossip.services._state import catch_up, service
from trio_gossip.services._state.status import PeerStatus, encode_status, parse_status_untrusted
from trio_gossip.services._state.wait import PATIENCE_SECONDS, WAIT_SECONDS_MAX


def offer_migration(nursery, member, runs):
    """Offer many jobs, so that the member owns some. Each records whether it saw the marker."""

    async def migrate():
        runs.append(member.shared.get("migrated") is not None)
        await trio.sleep_forever()

    for number in range(12):
        nursery.start_soon(member.run_while_owner, f"job-{number}", migrate)


def without_streams(monkeypatch):
    """Lose every request of the state service."""
    monkeypatch.setattr("trio_gossip.engine._streams.requests._Initiator.opened", lambda *_: None)


# -- a member waits for the state ------------------------------------------------------------------


@pytest.mark.long
async def test_a_slow_transfer_holds_readiness_back_for_as_long_as_it_takes(gossip_network):
    async with gossip_network.clusters("old", "other") as (old, _):
        fill(old, 100, 9000)
        await trio.sleep(30)  # until gossip has nothing left to bring
        gossip_network.set_faults(latency=0.3)
        began = gossip_network.now
        async with gossip_network.cluster("new", join="old") as new:
            assert not new.is_ready
            assert "fetching the cluster's state" in driver_of(new).features.readiness.cause
            await new.wait_ready()
            assert gossip_network.now - began > PATIENCE_SECONDS
            assert len(new.shared.items()) == 100


@pytest.mark.parametrize("ahead", first_quick(1, [0, -3600, 3600]))
@pytest.mark.parametrize("has_keys", [False, True])
async def test_a_member_that_others_find_starts_no_job_before_it_has_their_state(
    gossip_network, ahead, has_keys
):
    runs = []
    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        b.shared.set("migrated", b"yes")
        offer_migration(nursery, b, runs)
        await trio.sleep(6)
        await a.leave()
        await gossip_network.crash("a")
        gossip_network.set_clock("a", ahead)
        a = await gossip_network.restart("a", join="a")
        if has_keys:
            a.shared.set("started", b"yes")
        runs.clear()
        offer_migration(nursery, a, runs)
        await trio.sleep(5)
        nursery.cancel_scope.cancel()
    assert set(runs) == {True}


@pytest.mark.long
async def test_new_members_that_formed_a_cluster_of_their_own_all_wait_when_it_is_found(
    gossip_network,
):
    async with gossip_network.clusters("old") as (old,):
        fill(old, 20)
        await trio.sleep(10)
        async with (
            gossip_network.cluster("a") as a,
            gossip_network.cluster("b", join="a") as b,
            gossip_network.cluster("c", join="b") as c,
        ):
            a.shared.set("started", b"yes")
            await trio.sleep(0.5)
            gossip_network.slow(0.05)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(old.join, [a.local.address])
                await a.wait_member("old")
                await trio.sleep(0.11)
                assert not any(each.is_ready for each in (a, b, c))
                for each in (c, b, a):
                    await each.wait_ready()
                    assert len(each.shared.items("old/")) == 20


@pytest.mark.long
async def test_a_member_waits_when_an_elder_appears_without_a_push_pull(gossip_network):
    async with gossip_network.clusters("a", "b", "old") as (_, _, old):
        fill(old, 20)
        await trio.sleep(2)
        for name in "ab":
            await gossip_network.crash(name)
        a = await gossip_network.restart("a", join=())
        b = await gossip_network.restart("b", join="a")
        for each in (a, b):
            await each.wait_member("old")
            await each.wait_ready()
            assert len(each.shared.items()) == 20


@pytest.mark.long
@pytest.mark.parametrize("delay", [0, 0.5], ids=["still joining", "still fetching"])
async def test_a_member_that_joins_through_another_newcomer_waits_too(gossip_network, delay):
    async with (
        gossip_network.clusters("old") as (old,),
        gossip_network.cluster("first") as first,
        gossip_network.cluster("second") as second,
        trio.open_nursery() as nursery,
    ):
        fill(old, 8, 60_000)
        gossip_network.slow(0.1, source="old")
        nursery.start_soon(first.join, [old.local.address])
        await trio.sleep(0.001 + delay)
        await second.join([first.local.address])
        await second.wait_ready()
        assert len(second.shared.items()) == 8


@pytest.mark.long
@pytest.mark.parametrize("how", ["left", "isolated"])
async def test_a_member_that_was_away_fetches_what_it_has_missed(gossip_network, how):
    async with gossip_network.clusters("a", "b", "c") as (a, b, _):
        b.shared.set("early", b"yes")
        await trio.sleep(1)
        holds = watch_holds(a)
        if how == "left":
            await a.leave()
        else:
            gossip_network.isolate(a)
            while not a.is_isolated:
                await trio.sleep(0.1)
            assert a.is_ready
        b.shared.set("migrated", b"yes")
        await trio.sleep(2)
        gossip_network.heal()
        await a.join([])
        while a.is_isolated:
            await trio.sleep(0.001)
        await a.wait_ready()
        assert holds
        assert a.shared.get("migrated") == b"yes"


@pytest.mark.long
@pytest.mark.parametrize("fault", ["crash", "pause"])
async def test_the_state_comes_from_another_member_if_the_seed_stops(
    gossip_network, monkeypatch, fault
):
    async with (
        gossip_network.clusters("seed", "other") as (seed, _),
        gossip_network.cluster("new") as new,
        trio.open_nursery() as nursery,
    ):
        fill(seed, 8, 60_000)
        await trio.sleep(2)
        monkeypatch.setattr(service.StatePlane, "reconcile", lambda *_: None)  # no anti-entropy
        gossip_network.set_faults(latency=0.02)
        nursery.start_soon(new.join, [seed.local.address])
        await anext(new.shared.changes())
        await gossip_network.crash(seed) if fault == "crash" else gossip_network.pause(seed)
        with trio.fail_after(PATIENCE_SECONDS):
            await new.wait_ready()
        assert len(new.shared.items()) == 8


# -- a member does not wait for ever ---------------------------------------------------------------


@pytest.mark.long
async def test_a_member_whose_only_peer_dies_during_the_transfer_becomes_ready(gossip_network):
    async with (
        gossip_network.clusters("seed") as (seed,),
        gossip_network.cluster("new") as new,
        trio.open_nursery() as nursery,
    ):
        fill(seed, 8, 60_000)
        nursery.start_soon(new.join, [seed.local.address])
        await anext(new.shared.changes())
        await gossip_network.crash(seed)
        with trio.fail_after(PATIENCE_SECONDS + 2):
            await new.wait_ready()


@pytest.mark.long
async def test_a_member_that_cannot_fetch_becomes_ready_and_says_so(
    gossip_network, monkeypatch, caplog
):
    async with gossip_network.clusters("a", "b") as (a, _):
        fill(a, 1, 60_000)
        await trio.sleep(5)
        without_streams(monkeypatch)
        async with gossip_network.cluster("new", join="a") as new:
            with trio.fail_after(3 * new.config.stream_timeout):
                await new.wait_ready()
            assert counter(new, "state_wait_timeout") == 1
            assert "no member has delivered the cluster's state" in caplog.text
            holds = watch_holds(new)
            await gossip_network.run_for(100)
            assert not holds


@pytest.mark.long
async def test_a_peer_that_never_finishes_fetching_is_not_waited_for_for_ever(
    gossip_network, monkeypatch
):
    async with gossip_network.clusters("a") as (a,):
        status = PeerStatus(phase=catch_up.CatchUpPhase.FETCHING, age=100)
        monkeypatch.setattr(driver_of(a).features.state.catch_up, "status", lambda: status)
        async with gossip_network.cluster("new", join="a") as new:
            assert not new.is_ready
            with trio.fail_after(WAIT_SECONDS_MAX + 2):
                await new.wait_ready()


@pytest.mark.long
async def test_a_member_without_room_for_the_state_becomes_ready(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        fill(a, 20, 10)
        limits = {"state_records_max": 4, "state_owner_records_max": 4}
        async with gossip_network.cluster("new", join="a", **limits) as new:
            assert new.is_ready


@pytest.mark.long
async def test_members_that_join_each_other_at_once_do_not_wait_for_each_other(gossip_network):
    async with AsyncExitStack() as stack:
        members = [await stack.enter_async_context(gossip_network.cluster(name)) for name in "abc"]
        with trio.fail_after(0.5):
            async with trio.open_nursery() as nursery:
                for number, each in enumerate(members):
                    fill(each, 1)
                    nursery.start_soon(each.join, [members[number - 1].local.address])
            for each in members:
                await each.wait_ready()


async def test_a_member_whose_seed_is_dead_is_ready(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with suppress(JoinError):
            await a.join(["a:1"])
        assert a.is_ready


# -- nobody else pays ------------------------------------------------------------------------------


@pytest.mark.parametrize("size", [1, pytest.param(3, marks=pytest.mark.long)])
@pytest.mark.parametrize("keys", [0, 5])
async def test_newcomers_cost_a_running_member_neither_its_readiness_nor_a_request(
    gossip_network, size, keys
):
    async with gossip_network.clusters(*"abc"[:size]) as members:
        fill(members[0], keys)
        await trio.sleep(2)
        holds = [watch_holds(each) for each in members]
        for number in range(3):
            async with gossip_network.cluster(f"new-{number}", join="a") as new:
                assert new.is_ready
                assert len(new.shared.items()) == keys
                if not keys:
                    assert not counter(new, "state_status_asked") + counter(new, "state_exchanged")
                await new.leave()
        assert not any(holds)
        for each in members:
            assert not counter(each, "state_status_asked") + counter(each, "state_exchanged")


@pytest.mark.long
async def test_a_crowd_that_joins_one_seed_without_state_makes_no_request(gossip_network):
    async with gossip_network.clusters("seed") as (seed,), AsyncExitStack() as stack:
        crowd = [
            await stack.enter_async_context(gossip_network.cluster(f"m{number}"))
            for number in range(40)
        ]
        async with trio.open_nursery() as nursery:
            for each in crowd:
                nursery.start_soon(each.join, [seed.local.address])
        assert all(each.is_ready for each in crowd)
        await trio.sleep(2)
        names = ("state_status_asked", "state_exchanged")
        assert not any(counter(each, name) for each in (seed, *crowd) for name in names)


# -- the status ------------------------------------------------------------------------------------


def test_a_status_has_fixed_bits_on_the_wire():
    status = PeerStatus(
        frozenset({service.Scope.SHARED}), catch_up.CatchUpPhase.BEHIND, True, False, 2.5, 7
    )
    assert encode_status(status).hex() == "0000000700001a32"
    assert parse_status_untrusted(encode_status(status)) == status
    unread = PeerStatus(phase=catch_up.CatchUpPhase.FETCHING, is_unread=True)
    assert encode_status(unread).hex() == "000000000000008c"
    assert parse_status_untrusted(encode_status(unread)) == unread
    assert parse_status_untrusted(bytes.fromhex("ffffffffffffff1e")) == PeerStatus(status.empty)
