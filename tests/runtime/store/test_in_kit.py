"""Members with a store, in virtual time: restarts, shared files and failures."""

import asyncio
import gc
from pathlib import Path

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.state_holds import counter, fill, watch_holds
from tests.runtime.stopping import stop
from trio_gossip import ConfigError, open_member
from trio_gossip._runtime.store import keeper, shared_keys
from trio_gossip._runtime.store.locks import LockedError
from trio_gossip._runtime.store.writer import WriterTask
from trio_gossip.testing import AsyncioNetwork

STORE = "gossip.db"


def shown(member):
    return {item.key: item.value for item in member.shared.items()}


def share_file(network, *hosts):
    """Put hosts on one disk, and return its file."""
    file = network._file(hosts[0], STORE)
    network._files |= {(host, Path(STORE).absolute()): file for host in hosts}
    return file


def lock(file, monkeypatch):
    def connect(**_):
        raise LockedError("another process has locked it")

    monkeypatch.setattr(file, "connect", connect)


@pytest.mark.long
async def test_keys_and_deletions_survive_a_crash_of_all_members(gossip_network):
    async with gossip_network.clusters("a", "b", store=STORE) as (a, b):
        a.shared.set("kept", b"1")
        a.shared.set("empty", b"")
        a.shared.set("deleted", b"1")
        a.state.set("own", b"1")
        await trio.sleep(1)
        b.shared.delete("deleted")
        await trio.sleep(1)
        for name in "ab":
            await gossip_network.crash(name)
        for name in "ab":
            member = await gossip_network.restart(name, join=())
            assert shown(member) == {"kept": b"1", "empty": b""}
            assert member.shared.items()[0].owner == "a"
            assert not member.state.items()


@pytest.mark.long
async def test_loading_leaves_the_garbage_collector_on(gossip_network, monkeypatch):
    """Another thread may fork at that moment, and its child would have no collector for life."""
    seen, decode = [], shared_keys.decode_rows
    monkeypatch.setattr(
        shared_keys, "decode_rows", lambda rows: seen.append(gc.isenabled()) or decode(rows)
    )
    async with gossip_network.clusters("a", store=STORE) as (a,):
        a.shared.set("key", b"1")
        await a.leave()
        assert shown(await gossip_network.restart("a")) == {"key": b"1"}
    assert set(seen) == {True}


@pytest.mark.long
async def test_a_graceful_stop_loses_nothing_and_needs_no_warning(gossip_network, caplog):
    async with gossip_network.clusters("a", store=STORE) as (a,):
        a.shared.set("key", b"1")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.leave)
            await a.wait_member("a", state="left")
            nursery.cancel_scope.cancel()
        assert shown(await gossip_network.restart("a")) == {"key": b"1"}
    assert not caplog.records


@pytest.mark.long
async def test_a_member_without_a_store_relies_on_one_that_stops_with_it(gossip_network, caplog):
    async with (
        gossip_network.clusters("a", store=STORE) as (a,),
        gossip_network.cluster("b", join="a") as b,
    ):
        b.shared.set("key", b"1")
        await trio.sleep(0.01)
        await stop(gossip_network, a, b)
        assert "key" in shown(await gossip_network.restart("a"))
    assert not caplog.records


@pytest.mark.long
async def test_an_old_file_neither_undoes_a_write_nor_a_deletion(gossip_network):
    async with gossip_network.clusters("a", "b", store=STORE) as (a, b):
        for key in ("changed", "deleted"):
            a.shared.set(key, b"old")
        await trio.sleep(1)
        await gossip_network.crash("b")
        a.shared.set("changed", b"new")
        a.shared.delete("deleted")
        await trio.sleep(5)
        b = await gossip_network.restart("b")
        assert b.is_ready
        assert shown(a) == shown(b) == {"changed": b"new"}


@pytest.mark.long
async def test_a_restart_with_a_current_file_fetches_nothing_and_holds_nobody(gossip_network):
    async with gossip_network.clusters("a", "b", store=STORE) as (a, _):
        fill(a, 20)
        await trio.sleep(3)
        holds = watch_holds(a)
        b = await gossip_network.restart("b")
        assert b.is_ready
        assert (holds, counter(b, "state_exchanged")) == ([], 0)
        assert driver_of(b).features.store.backlog.added == 0


@pytest.mark.long
async def test_a_seed_without_a_file_waits_for_the_keys_that_a_newcomer_brings(gossip_network):
    async with gossip_network.cluster("b", store=STORE) as b:
        fill(b, 8, 60_000)
        await b.leave()
    async with (
        gossip_network.clusters("a") as (a,),
        gossip_network.cluster("b", store=STORE) as b,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(b.join, [a.local.address])
        await a.wait_member("b")
        await a.wait_ready()
        assert len(shown(a)) == 8


@pytest.mark.long
async def test_a_worker_gets_what_one_that_it_never_met_saves_later(gossip_network):
    share_file(gossip_network, "old", "new")
    async with (
        gossip_network.cluster("old", store=STORE) as old,
        gossip_network.cluster("new", store=STORE) as new,
    ):
        with new.shared.changes() as changes, trio.fail_after(2):
            old.shared.set("key", b"last words")
            await stop(gossip_network, old)
            assert (await anext(changes)).value == b"last words"


@pytest.mark.long
async def test_collected_tombstones_leave_the_file(gossip_network):
    file = share_file(gossip_network, "a")
    limits = {"state_records_max": 4, "state_owner_records_max": 4}
    async with gossip_network.clusters("a", store=STORE, **limits) as (a,):
        for number in range(20):
            a.shared.set(str(number), b"1")
            await trio.sleep(0.15)
            a.shared.delete(str(number))
        await a.leave()
    assert file.database.execute(
        "SELECT count(*) FROM records WHERE tab = 'shared'"
    ).fetchall() == [(4,)]


@pytest.mark.long
async def test_keys_beyond_the_limits_stay_in_the_file(gossip_network, caplog):
    async with gossip_network.cluster("a", store=STORE) as a:
        fill(a, 6)
        await a.leave()
    for limit, expected in ((4, 4), (8, 6)):
        limits = {"state_records_max": limit, "state_owner_records_max": limit}
        async with gossip_network.cluster("a", store=STORE, **limits) as a:
            assert len(shown(a)) == expected
            await a.leave()
    assert caplog.text.count("more shared keys than the limits allow") == 1


@pytest.mark.long
@pytest.mark.parametrize("years", [-50, 1, 200])
async def test_a_key_written_with_a_wrong_clock_survives_and_can_be_replaced(gossip_network, years):
    async with gossip_network.clusters("a", store=STORE) as (a,):
        gossip_network.set_clock("a", years * 365 * 86_400)
        a.shared.set("key", b"first")
        await trio.sleep(1)
        await gossip_network.crash("a")
        gossip_network.set_clock("a", 0)
        a = await gossip_network.restart("a")
        assert shown(a) == {"key": b"first"}
        a.shared.set("key", b"second")
        await trio.sleep(1)
        assert shown(await gossip_network.restart("a")) == {"key": b"second"}
        async with gossip_network.cluster("b", join="a") as b:
            assert shown(b) == {"key": b"second"}


# -- failures --------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("cause", ["full", "readonly", "locked"])
async def test_a_failing_store_is_reported_and_catches_up_afterwards(
    gossip_network, monkeypatch, caplog, cause
):
    file = share_file(gossip_network, "a")
    async with gossip_network.clusters("a", store=STORE) as (a,):
        if cause == "locked":
            lock(file, monkeypatch)
        else:
            pragma = "max_page_count = 1" if cause == "full" else "query_only = 1"
            file.database.execute(f"PRAGMA {pragma}")
        fill(a, 2, 30_000)
        await trio.sleep(5)
        kind, text = a.trouble()
        assert (kind, a.is_ready) == ("not saving", True)
        assert cause in text
        assert [each.getMessage() for each in caplog.records] == [text]
        assert counter(a, "store_failed")
        monkeypatch.undo()
        file.database.executescript("PRAGMA query_only = 0; PRAGMA max_page_count = 9999")
        await trio.sleep(2)
        assert a.trouble() is None
        assert len(shown(await gossip_network.restart("a"))) == 2


async def test_a_failure_without_a_message_is_reported_by_its_type(gossip_network, monkeypatch):
    def connect(**_):
        raise MemoryError

    file = share_file(gossip_network, "a")
    async with gossip_network.clusters("a", store=STORE) as (a,):
        monkeypatch.setattr(file, "connect", connect)
        a.shared.set("key", b"1")
        await trio.sleep(1)
        kind, text = a.trouble()
        assert kind == "not saving"
        assert f"{STORE}: MemoryError; changes are kept" in text
        monkeypatch.undo()


@pytest.mark.long
async def test_the_last_member_warns_if_its_store_fails(gossip_network, caplog):
    file = share_file(gossip_network, "a")
    async with gossip_network.clusters("a", store=STORE) as (a,):
        file.database.execute("PRAGMA query_only = 1")
        fill(a, 2)
        await trio.sleep(1)
        with trio.fail_after(1):
            await stop(gossip_network, a)
    assert "about to be lost" in caplog.text
    assert "stopping with unsaved changes (2)" in caplog.text


@pytest.mark.long
async def test_a_drain_waits_for_a_locked_store(gossip_network, monkeypatch):
    file = share_file(gossip_network, "a")
    async with gossip_network.clusters("a", store=STORE) as (a,), trio.open_nursery() as nursery:
        lock(file, monkeypatch)
        a.shared.set("key", b"1")
        nursery.start_soon(a.leave)
        await trio.sleep(6)
        monkeypatch.undo()
        await a.wait_member("a", state="left")
        nursery.cancel_scope.cancel()
    async with gossip_network.cluster("a", store=STORE) as a:
        assert shown(a) == {"key": b"1"}


async def test_a_disk_that_hangs_is_reported_and_does_not_keep_the_member(
    gossip_network, monkeypatch, caplog
):
    async with gossip_network.clusters("a", store=STORE) as (a,):
        WriterTask.stop(driver_of(a).features.store._loop)
        a.shared.set("key", b"1")
        await trio.sleep(keeper.HUNG_SECONDS + 1)
        assert "does not respond" in a.trouble()[1]
        await stop(gossip_network, a)
    assert "unsaved changes (1)" in caplog.text


@pytest.mark.long
async def test_a_file_that_turns_unusable_is_left_alone_and_its_successor_is_filled(gossip_network):
    file = share_file(gossip_network, "a")
    async with gossip_network.clusters("a", store=STORE) as (a,):
        a.shared.set("early", b"1")
        await trio.sleep(1)
        file.database.execute("PRAGMA user_version = 2")
        before = file.database.serialize()
        a.shared.set("late", b"1")
        await trio.sleep(2)
        assert "format 2" in a.trouble()[1]
        assert file.database.serialize() == before
        file.database = share_file(gossip_network, "empty").database
        await stop(gossip_network, a)
        assert list(shown(await gossip_network.restart("a"))) == ["early", "late"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"cluster": "blog"}, "gossip.db: it belongs to the cluster 'shop'"),
        ({}, "a cluster without a name"),
        ({"wire": "memberlist"}, "wire='memberlist'"),
    ],
)
async def test_a_member_that_the_store_is_not_for_does_not_start(gossip_network, settings, message):
    async with gossip_network.cluster("a", store=STORE, cluster="shop"):
        pass
    with pytest.raises(ConfigError, match=message):
        async with gossip_network.cluster("a", store=STORE, **settings):
            pass


@pytest.mark.long
async def test_an_unnamed_cluster_keeps_its_store_when_it_takes_a_name(gossip_network):
    written = []
    for number, cluster in enumerate(["", "", "shop", "shop"]):
        async with gossip_network.cluster("a", store=STORE, cluster=cluster) as a:
            assert list(shown(a)) == written
            written.append(f"key {number}")
            a.shared.set_text(written[-1], "value")
            await a.leave()

    for other in ("blog", ""):
        with pytest.raises(ConfigError, match="it belongs to the cluster 'shop'"):
            async with gossip_network.cluster("a", store=STORE, cluster=other):
                pass


# -- programs --------------------------------------------------------------------------------------


@pytest.mark.long
def test_each_program_has_a_store_of_its_own_that_is_no_real_file(tmp_path):
    async def program(name):
        async with open_member(store=tmp_path / STORE) as cluster:
            cluster.shared.set_json(name, (cluster.shared.get_json(name) or 0) + 1)
            await asyncio.Event().wait()

    async def main():
        async with network.programs(program, "a", "b"):
            await network.terminate("a")
            await network.restart("a")
            await network.run_for(1)
            assert shown(await network.restart("a")) == {"a": b"3"}
        for expected in (None, b"1"):
            async with open_member(store=tmp_path / STORE) as cluster:
                assert cluster.shared.get("key") == expected
                cluster.shared.set("key", b"1")

    network = AsyncioNetwork(0)
    network.run(main)
    assert not list(tmp_path.iterdir())
