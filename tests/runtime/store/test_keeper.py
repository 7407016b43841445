"""When a keeper loads, judges, refills and saves its file, and what it says if it cannot."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.store.scripted_keeper import (
    Stored,
    empty,
    file_with,
    replace,
    saved_in,
    spoil,
    write_to,
)
from trio_gossip._runtime.readiness import Hold
from trio_gossip._runtime.store import file as file_module
from trio_gossip._runtime.store.keeper import HUNG_SECONDS, REFRESH_SECONDS
from trio_gossip._runtime.store.writer import READ_SECONDS, SAVE_SECONDS

NOTICED = 2 * READ_SECONDS
"""Seconds in which the writer has looked at the file."""

THREE = {"a": b"1", "b": b"1", "c": b"1"}


@pytest.fixture(autouse=True)
def _pages_of_one_row(monkeypatch):
    monkeypatch.setattr(file_module, "PAGE_ROWS_MAX", 1)


async def running(nursery, **records):
    me = await Stored.holding(nursery, **records)
    await me.keeper.load()
    nursery.start_soon(me.keeper.run)
    await wait_all_tasks_blocked()
    return me


# -- reading -----------------------------------------------------------------------------------


async def test_a_refresh_ends_as_soon_as_it_has_all_that_others_have_saved(nursery, autojump_clock):
    me = await running(nursery)
    write_to(me.file, "max", **THREE)
    with trio.fail_after(REFRESH_SECONDS / 2):
        await me.keeper.refresh()
    assert me.rows == THREE


async def test_a_refresh_includes_a_page_that_is_read_while_another_is_loaded(
    nursery, autojump_clock
):
    me = await Stored.holding(nursery)
    await me.keeper.load()
    write_to(me.file, "max", a=b"1", b=b"1")
    me.after_page = me.step_writer
    await me.keeper.refresh()
    assert me.rows == {"a": b"1", "b": b"1"}


async def test_a_refresh_does_not_wait_for_a_store_that_is_failing(nursery, autojump_clock):
    me = await running(nursery)
    spoil(me.file)
    await trio.sleep(NOTICED)
    with trio.fail_after(REFRESH_SECONDS / 2):
        await me.keeper.refresh()


async def test_a_page_that_is_ready_is_loaded_without_a_further_step(
    nursery, autojump_clock, monkeypatch
):
    me = await Stored.holding(nursery, **THREE)
    me.after_page = me.step_writer
    monkeypatch.setattr("trio_gossip._runtime.store.writer.WriterTask.wake", lambda _: None)
    with trio.fail_after(SAVE_SECONDS / 2):
        assert await me.keeper.load()
    assert me.rows == THREE


async def test_a_member_that_has_left_sleeps_and_gets_the_new_rows_if_it_returns(
    nursery, autojump_clock
):
    me = await running(nursery)
    await me.cluster.leave()
    write_to(me.file, "max", **THREE)
    await trio.sleep(NOTICED)  # virtual time stands still for as long as a task spins
    assert me.rows == {}
    await me.cluster.join([me.add("b").member.address])
    await trio.sleep(NOTICED)
    assert me.rows == THREE


# -- judging and refilling ---------------------------------------------------------------------


async def test_a_file_that_is_read_at_the_start_is_not_judged_again(nursery, autojump_clock):
    me = await running(nursery, **THREE)
    await trio.sleep(NOTICED)
    assert me.judged == []


async def test_a_late_file_is_judged_once_and_only_when_the_engine_runs(nursery, autojump_clock):
    me = await Stored.holding(nursery, **THREE)
    me.is_locked = True
    assert not await me.keeper.load()
    me.is_locked = False
    for _ in THREE:
        await trio.sleep(NOTICED)
        await me.keeper.flush()
    assert (me.rows, me.judged) == (THREE, [])
    nursery.start_soon(me.keeper.run)
    await trio.sleep(NOTICED)
    assert me.judged == [THREE]


async def test_another_file_is_judged_as_a_whole_and_then_refilled(nursery, autojump_clock):
    me = await running(nursery, own=b"1")
    replace(me.file, file_with(**THREE))
    await trio.sleep(NOTICED)
    assert me.judged == [saved_in(me.file)] == [THREE | {"own": b"1"}]


async def test_an_emptied_file_is_refilled_without_being_judged(nursery, autojump_clock):
    me = await running(nursery, **THREE)
    empty(me.file)
    await trio.sleep(NOTICED)
    assert (me.judged, saved_in(me.file)) == ([], THREE)


async def test_nothing_is_saved_to_a_file_that_cannot_be_judged_yet(nursery, autojump_clock):
    me = await running(nursery)
    me.can_judge = lambda: False
    replace(me.file, file_with(old=b"1"))
    me.set("new")
    await trio.sleep(NOTICED)
    assert saved_in(me.file) == {"old": b"1"}


async def test_a_member_that_has_left_saves_only_its_changes_to_a_file_that_is_not_judged(
    nursery, autojump_clock
):
    me = await running(nursery, earlier=b"1")
    me.can_judge = lambda: False
    replace(me.file, file_with(old=b"1"))
    await trio.sleep(NOTICED)
    me.judged.clear()
    me.can_judge = lambda: True
    await me.cluster.leave()
    me.set("last")
    with trio.fail_after(NOTICED):
        assert not await me.keeper.save()
    assert (me.judged, saved_in(me.file)) == ([], {"old": b"1", "last": b"1"})


async def test_a_save_waits_until_another_file_is_judged_and_refilled(nursery, autojump_clock):
    me = await running(nursery, own=b"1")
    me.can_judge = lambda: False
    replace(me.file, file_with())
    await trio.sleep(NOTICED)
    me.can_judge = iter([False, True]).__next__  # the member is busy at first
    assert await me.keeper.save()
    assert "own" in saved_in(me.file)


async def test_a_member_that_has_left_still_refills_an_emptied_file(nursery, autojump_clock):
    me = await running(nursery, own=b"1")
    await me.cluster.leave()
    empty(me.file)
    me.set("last")
    assert await me.keeper.save()
    assert saved_in(me.file) == {"own": b"1", "last": b"1"}


async def test_the_unread_rows_of_a_late_file_do_not_keep_the_last_changes_from_it(
    nursery, autojump_clock
):
    me = await running(nursery)
    await me.cluster.leave()
    replace(me.file, file_with(**THREE))
    me.set("last")
    await trio.sleep(NOTICED)
    me.file.is_real = True  # only then does the close save
    with trio.fail_after(NOTICED):
        await me.keeper.close()
    assert "last" in saved_in(me.file)


async def test_a_member_without_keys_can_back_up_a_store_that_was_just_removed(
    nursery, autojump_clock
):
    me = await Stored.holding(nursery)
    await me.keeper.load()
    empty(me.file)
    await me.keeper.back_up("backup.db")
    assert me.backup.database.execute("SELECT cluster FROM about").fetchall() == [("shop",)]


# -- failures ----------------------------------------------------------------------------------


async def test_the_pause_after_a_failure_does_not_count_as_a_hung_disk(nursery, autojump_clock):
    me = await running(nursery)
    spoil(me.file)
    await trio.sleep(NOTICED)
    failures = me.counters["store_failed"]
    await trio.sleep(3 * HUNG_SECONDS)
    assert me.counters["store_failed"] == failures > 0


async def test_a_member_says_that_it_waits_for_its_store_only_while_it_does(
    nursery, autojump_clock
):
    me = await Stored.holding(nursery)
    me.is_locked = True
    await me.keeper.load()
    assert "is not ready until it has read the file" in me.keeper.trouble
    me.readiness.set(Hold.STORE, "unread")
    nursery.start_soon(me.keeper.run)
    await trio.sleep(NOTICED)
    assert "is not ready until it has read the file" in me.keeper.trouble
    me.readiness.set(Hold.STORE, None)
    await trio.sleep(NOTICED)
    assert me.keeper.trouble.endswith("changes are kept in memory until it works")


async def test_each_drain_tries_once_to_save_to_a_store_that_fails(nursery, autojump_clock):
    me = await running(nursery)
    spoil(me.file)
    me.set("k")
    me.readiness.set_leaving(True)
    await me.keeper.flush()
    me.readiness.set(Hold.UNRESPONSIVE, "busy")
    assert me.keeper.count() == 0
    me.readiness.set_leaving(False)
    me.readiness.set_leaving(True)
    assert me.keeper.count() == 1
