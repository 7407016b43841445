"""A leaving member hands over the shared keys, or warns that they are about to be lost."""

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.state_holds import counter, fill
from tests.runtime.stopping import stop
from trio_gossip import Address, Member, MemberState
from trio_gossip._runtime.state.drain import choose_heirs
from trio_gossip.codec._services import STATE_SERVICE
from trio_gossip.services._state import rate_limit
from trio_gossip.services._state.commands import StateAsk
from trio_gossip.services._state.plane import StatePlane


def warnings(caplog):
    return [each.getMessage() for each in caplog.records if each.name == "trio_gossip.drain"]


async def fill_by_script(network, seed, count, size=60_000):
    """Have a short-lived member write keys, so that the seed holds them without having written."""
    async with network.cluster("script", join=seed) as script:
        fill(script, count, size)
        await stop(network, script)


@pytest.mark.long
@pytest.mark.parametrize(
    ("size", "incarnation"), [(1, 5000), (6, 1)], ids=["right clock", "slow clock"]
)
async def test_keys_outlast_members_that_leave_before_the_new_one_has_fetched_them(
    gossip_network, size, incarnation
):
    network = gossip_network
    async with (
        network.clusters(*"abcdef"[:size]) as old,
        network.cluster("new", incarnation=incarnation) as new,
        trio.open_nursery() as nursery,
    ):
        await fill_by_script(network, "a", 16)
        await trio.sleep(3)
        network.set_faults(latency=0.12)
        nursery.start_soon(new.join, [old[0].local.address])
        await old[0].wait_member("new")
        await stop(network, *old)
        assert len(new.shared.items()) == 16
        assert new.is_ready


@pytest.mark.long
async def test_a_deletion_is_handed_over_too(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        a.shared.set("key", b"value")
        await trio.sleep(1)
        with gossip_network.isolate(c):
            b.shared.delete("key")
            await trio.sleep(1.5)
            await gossip_network.crash(b)
        gossip_network.lossy(1.0)
        assert c.shared.get("key") == b"value"
        await stop(gossip_network, a)
        assert c.shared.get("key") is None


@pytest.mark.long
async def test_a_handover_continues_after_the_rate_limit_has_interrupted_it(
    gossip_network, monkeypatch, caplog
):
    monkeypatch.setattr(rate_limit, "WORK_BURST", 10.0)
    monkeypatch.setattr(rate_limit, "WORK_RATE", 100.0)
    async with gossip_network.clusters("a", "b") as (a, b):
        monkeypatch.setattr(StatePlane, "reconcile", lambda *_: None)
        monkeypatch.setattr(driver_of(b).features.state._spreader, "announced", lambda *_: None)
        b.shared.set("key", b"")  # without any state, it would fetch by itself
        fill(a, 16, 60_000)
        await stop(gossip_network, a)
        assert counter(b, "state_asked_too_often")
        assert len(b.shared.items("a/")) == 16
    assert not warnings(caplog)


@pytest.mark.long
async def test_a_refusal_at_the_rate_limit_gives_no_status(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        driver = driver_of(a)
        driver_of(b).features.state._responder._rate_limiter.charge(
            "a", gossip_network.now, records=10**9
        )
        assert not await driver.command(driver.engine.call_service, STATE_SERVICE, StateAsk("b"))


@pytest.mark.long
async def test_members_that_agree_only_exchange_their_status(gossip_network, caplog):
    async with gossip_network.clusters("a", "b") as (a, b):
        fill(b, 3)
        await trio.sleep(1)
        await a.leave()
        assert (counter(a, "state_status_asked"), counter(a, "state_exchanged")) == (1, 0)
    assert not warnings(caplog)


@pytest.mark.long
async def test_only_the_last_member_warns_once_and_names_the_remedy(gossip_network, caplog):
    async with gossip_network.clusters("a", "b") as (a, b):
        fill(a, 2)
        await stop(gossip_network, a)
        assert not warnings(caplog)
        await b.leave()
        await b.leave()
        (line,) = warnings(caplog)
        assert "about to be lost (keys: 2)" in line
        assert "store=" in line
        await b.join([])
        await b.leave()
        assert counter(b, "state_last_copy") == 2


@pytest.mark.long
async def test_members_that_all_stop_at_once_warn(gossip_network, caplog):
    async with gossip_network.clusters("a", "b", "c") as members:
        fill(members[0], 2)
        await trio.sleep(1)
        await stop(gossip_network, *members)
    assert ["about to be lost" in line for line in warnings(caplog)] == [True] * 3


@pytest.mark.long
async def test_a_member_that_reaches_nobody_warns_that_keys_may_be_lost(gossip_network, caplog):
    async with gossip_network.clusters("a", "b") as (a, b):
        fill(b, 2)
        await trio.sleep(1)
        gossip_network.isolate(a)
        await a.leave()
    (line,) = warnings(caplog)
    assert "may be lost (keys: 2)" in line


async def test_the_last_member_is_silent_if_it_has_no_shared_keys(gossip_network, caplog):
    async with gossip_network.clusters("a") as (a,):
        a.state.set("own", b"value")
        a.shared.set("key", b"value")
        a.shared.delete("key")
        await a.leave()
    assert not warnings(caplog)


def test_the_oldest_are_tried_first_then_the_newest_and_last_arrived_and_then_suspects():
    lives = {"me": 1, "suspect": 2, "a": 3, "b": 4, "c": 5, "d": 7, "e": 8, "f": 9, "slow": 6}
    members = [
        Member(
            name,
            Address(name, 1),
            MemberState.SUSPECT if name == "suspect" else MemberState.ALIVE,
            1,
            b"",
            bytes(6),
            life=life,
        )
        for name, life in lives.items()
    ]
    assert choose_heirs(members, "me") == ["a", "b", "c", "f", "slow", "e", "d", "suspect"]
