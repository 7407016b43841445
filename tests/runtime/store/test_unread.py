"""A store that exists but was not read is not empty: who waits for it, and who can replace it."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from tests.runtime.state_holds import watch_holds
from tests.runtime.stopping import stop

STORE = "gossip.db"
LIMIT = 25
"""Seconds for which a member is young here, and for which it waits for a peer that is fetching."""

LONG = LIMIT + 15
"""Seconds in which every wait with a time limit has ended."""


@pytest.fixture(autouse=True)
def _short_limits(monkeypatch):
    monkeypatch.setattr("trio_gossip.services._state.unread.YOUNG_SECONDS", LIMIT)
    monkeypatch.setattr("trio_gossip.services._state.wait.WAIT_SECONDS_MAX", LIMIT)


class Shop:
    """An application with a flag and a migration. The store of the host "a" is locked."""

    def __init__(self, network, stack, nursery):
        self._network, self._stack, self._nursery = network, stack, nursery
        self.migrations, self.lock = [], None

    async def start(self, name, **options):
        return await self._stack.enter_async_context(self._network.cluster(name, **options))

    async def migrate(self, member):
        async def migration():
            self.migrations.append(member.local.name)

        await member.run_once("migration", migration)

    async def check_waiting(self, *members, seconds=LONG):
        """Check that members wait for as long as the lock lasts, and then have what it hid."""

        async def fail_when_ready(member):
            await member.wait_ready()
            raise AssertionError(f"{member.local.name} is ready")

        with trio.move_on_after(seconds):
            async with trio.open_nursery() as nursery:
                for member in members:
                    self._nursery.start_soon(self.migrate, member)
                    nursery.start_soon(fail_when_ready, member)
        self.lock.end()
        with trio.fail_after(3):
            for member in members:
                await member.wait_ready()
                assert member.shared.get("flag") == b"stored"
        await trio.sleep(10)
        assert not self.migrations


@asynccontextmanager
async def after_a_full_stop(network, *, has_migrated=True):
    """Provide the application, which has run on the hosts "a" and "b"."""
    async with trio.open_nursery() as nursery, AsyncExitStack() as members:
        shop = Shop(network, members, nursery)
        async with network.clusters("a", "b", store=STORE) as (a, _):
            a.shared.set("flag", b"stored")
            if has_migrated:
                await shop.migrate(a)
            await trio.sleep(1)
        shop.migrations.clear()
        shop.lock = network.lock_store("a")
        yield shop
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_a_lone_member_waits_for_its_store_and_says_why(gossip_network, caplog):
    async with after_a_full_stop(gossip_network) as shop:
        a = await shop.start("a", store=STORE)
        _, text = a.trouble()
        assert "another process has locked it; this member is not ready until" in text
        assert text in caplog.text
        a.shared.set("late", b"1")
        await shop.check_waiting(a, seconds=2 * LONG)  # longer than the default limits too
        assert a.trouble() is None
        a = await gossip_network.restart("a")
        assert [each.key for each in a.shared.items()] == ["flag", "late"]


@pytest.mark.long
async def test_members_that_have_not_read_their_stores_supply_nothing(gossip_network):
    async with after_a_full_stop(gossip_network) as shop:
        gossip_network.lock_store("b")
        b = await shop.start("b", store=STORE)
        b.shared.set("written while not ready", b"1")
        await trio.sleep(10)
        await shop.check_waiting(await shop.start("a", store=STORE, join="b"), b)


@pytest.mark.long
@pytest.mark.parametrize("store", [None, STORE])
async def test_newcomers_do_not_take_an_unread_store_for_empty(gossip_network, caplog, store):
    async with after_a_full_stop(gossip_network) as shop:
        a = await shop.start("a", store=STORE)
        new = await shop.start("new", store=store, join="a")
        await trio.sleep(LIMIT)
        newer = await shop.start("newer", store=store, join="new")
        await shop.check_waiting(a, new, newer)
    assert "this member has no state, and a cannot read its store" in caplog.text


@pytest.mark.long
async def test_an_empty_cluster_that_was_just_founded_waits_too(gossip_network):
    async with after_a_full_stop(gossip_network) as shop:
        new = [await shop.start("new"), await shop.start("newer", join="new")]
        await trio.sleep(1)
        a = await shop.start("a", store=STORE, join="new")
        await trio.sleep(1)
        await shop.check_waiting(a, *new)


@pytest.mark.long
async def test_a_running_empty_cluster_stays_ready_and_supplies_nothing(gossip_network):
    async with after_a_full_stop(gossip_network) as shop:
        others = [await shop.start("x"), await shop.start("y", join="x")]
        await trio.sleep(LIMIT + 1)
        holds = list(map(watch_holds, others))
        a = await shop.start("a", store=STORE, join="x")
        a.shared.set("written while not ready", b"1")
        await trio.sleep(LONG)
        assert (a.is_ready, holds) == (False, [[], []])


@pytest.mark.long
async def test_a_newcomer_stops_waiting_when_the_member_of_the_store_is_gone(gossip_network):
    async with after_a_full_stop(gossip_network) as shop:
        a = await shop.start("a", store=STORE, drain_timeout=0)
        new = await shop.start("new", join="a")
        assert not new.is_ready
        await stop(gossip_network, a)
        with trio.fail_after(1):
            await new.wait_ready()


@pytest.mark.long
async def test_all_stop_waiting_when_the_store_turns_out_to_be_empty(gossip_network):
    async with after_a_full_stop(gossip_network) as shop:
        members = [await shop.start("a", store="empty.db")]
        members += [await shop.start(f"new-{number}", join="a") for number in range(6)]
        await trio.sleep(5)
        assert not any(each.is_ready for each in members)
        shop.lock.end()
        with trio.fail_after(3):
            for member in members:
                await member.wait_ready()


@pytest.mark.long
@pytest.mark.parametrize("is_first", [True, False])
async def test_a_peer_that_has_read_its_own_store_supplies_the_state(gossip_network, is_first):
    async with after_a_full_stop(gossip_network, has_migrated=False) as shop:
        names = "ba" if is_first else "ab"
        first = await shop.start(names[0], store=STORE)
        first.shared.set("early", b"1")
        await trio.sleep(3)
        second = await shop.start(names[1], store=STORE, join=first)
        with trio.fail_after(0.5):
            for member in (second, first):
                await member.wait_ready()
                assert member.shared.get("flag") == b"stored"
        await trio.sleep(1)
        a = gossip_network.cluster_of("a")
        assert a.trouble()[1].endswith("changes are kept in memory until it works")


@pytest.mark.long
@pytest.mark.parametrize("data", ["a key that keeps changing", "a finished job"])
async def test_a_running_peer_supplies_the_state(gossip_network, data):
    async with after_a_full_stop(gossip_network) as shop:
        peer = await shop.start("peer")
        if data == "a finished job":
            await shop.migrate(peer)
        else:
            peer.shared.set("key", b"1")
        await trio.sleep(1)
        a = await shop.start("a", store=STORE)
        if data == "a key that keeps changing":
            peer.shared.set("key", b"2")
        with trio.fail_after(0.5):
            await a.join([peer.local.address])
            await a.wait_ready()
        assert a.shared.get("key") == peer.shared.get("key")
        await shop.migrate(a)
        assert len(shop.migrations) == 1


@pytest.mark.long
async def test_a_schedule_of_an_empty_peer_does_not_end_the_wait(gossip_network):
    async with after_a_full_stop(gossip_network) as shop:
        peer = await shop.start("peer")
        peer.add_every("tick", 5, trio.lowlevel.checkpoint)
        await trio.sleep(20)
        await shop.check_waiting(await shop.start("a", store=STORE, join="peer"))


@pytest.mark.long
async def test_a_member_that_has_long_run_alone_stays_ready(gossip_network):
    async with after_a_full_stop(gossip_network) as shop:
        lone = await shop.start("lone")
        await trio.sleep(LIMIT + 1)
        a = await shop.start("a", store=STORE, join="lone")
        await trio.sleep(2)
        assert lone.is_ready is True
        assert a.is_ready is False
