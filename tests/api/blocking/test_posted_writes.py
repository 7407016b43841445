"""Writes of state on asyncio and threads: most return without waiting for the member's thread."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from enum import Enum

import pytest

from tests.api.blocking.test_posting import HERE, SOON, held, pair
from tests.drivers import driver_of
from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import (
    LocalProtocolError,
    PeerUnreachableError,
    SharedValue,
    UnconfirmedError,
    start_member,
)
from trio_gossip._runtime import confirm
from trio_gossip._runtime.messages.posting import POSTED_WRITES_MAX
from trio_gossip.services._state.store import Store

COUNT = SharedValue("count", int)
Key = Enum("Key", {"FIRST": "k"}, type=str)
Name = Enum("Name", {"LOCAL": "a"}, type=str)


def queued(cluster):
    return len(driver_of(cluster).features.posted.writes)


# -- in the kit ---------------------------------------------------------------------------


@on_asyncio
async def test_each_read_sees_a_write_that_is_still_queued(network):
    async with network.cluster("a") as a:
        for write, read, expected in [
            (lambda: a.shared.set("k", b"1"), lambda: a.shared.get("k"), b"1"),
            (lambda: a.shared.set_text("k", "2"), lambda: a.shared.get_text("k"), "2"),
            (lambda: a.shared.set_json("k", [3]), lambda: a.shared.get_json("k"), [3]),
            (lambda: a.shared.set(COUNT, 4), lambda: a.shared.get(COUNT), 4),
            (lambda: a.shared.set("new", b""), lambda: len(a.shared.items()), 3),
            (lambda: a.state.set("k", b"5"), lambda: a.state.get("k"), b"5"),
            (lambda: a.state.set_text("k", "6"), lambda: a.state.get_text("k"), "6"),
            (lambda: a.state.set_json("k", 7), lambda: a.state.get_json("k"), 7),
            (lambda: a.state.set("new", b""), lambda: len(a.state.items()), 2),
            (lambda: a.state.set("token", b""), lambda: a.state.delete("token"), True),
        ]:
            write()
            assert queued(a) == 1
            assert read() == expected
        a.shared.set("watched", b"8")
        assert (await anext(a.shared.changes("watched"))).value == b"8"


@on_asyncio
async def test_confirm_covers_the_queued_writes_of_the_loop_and_of_threads(network):
    async with network.clusters("a", "b") as (a, b):
        await asyncio.to_thread(a.shared.set, "thread", b"v")
        a.shared.set("loop", b"v")
        a.state.set("own", b"v")
        assert queued(a) == 2
        await a.confirm()
        assert [item.key for item in b.shared.items()] == ["loop", "thread"]
        assert b.state.get("own", "a") == b"v"


@on_asyncio
async def test_a_call_follows_the_callers_queued_write(network):
    async with network.clusters("a", "b") as (a, b):

        @b.answers("count")
        async def count_writes(_question):
            return b"%d" % driver_of(a).features.state.written

        a.shared.set("key", b"v")
        assert await a.ask("b", "count", b"") == b"1"


@on_asyncio
async def test_limits_are_exact_although_the_first_writes_are_queued(network):
    async with network.cluster("a", state_records_max=20, state_owner_bytes_max=1000) as a:
        for view, value, room in [(a.shared, b"", 20), (a.state, bytes(98), 10)]:
            for number in range(room):
                view.set(f"{number:02}", value)
                assert bool(queued(a)) == (number < room / 2)
            with pytest.raises(LocalProtocolError, match="no room"):
                view.set("xx", value)
            assert len(view.items()) == room


@on_asyncio
async def test_invalid_writes_raise_in_the_caller(network):
    async with network.cluster("a") as a:
        for key, value, error in [
            ("", b"", LocalProtocolError),
            ("k" * 257, b"", LocalProtocolError),
            ("\ud800", b"", LocalProtocolError),
            ("k", bytes(65537), LocalProtocolError),
            (b"k", b"", TypeError),
            ("k", bytearray(), TypeError),
        ]:
            for view in (a.shared, a.state):
                with pytest.raises(error):
                    view.set(key, value)
        assert a.shared.items() == a.state.items() == []


@on_asyncio
async def test_a_fast_writer_waits_and_keeps_its_order(network):
    async with network.cluster("a") as a:
        for number in range(POSTED_WRITES_MAX):
            a.shared.set(COUNT, number)
        assert queued(a) == POSTED_WRITES_MAX
        a.shared.set(COUNT, -1)
        assert queued(a) == 0
        await network.run_for(1)
        assert a.shared.get(COUNT) == -1


# -- calls of confirm that share a task ---------------------------------------------------


async def confirming(member, *timeouts):
    """Start one call for each timeout, in one pass of the loop."""
    tasks = [asyncio.create_task(member.confirm(timeout)) for timeout in timeouts]
    await asyncio.sleep(0.01)
    return tasks


@on_asyncio
async def test_each_of_many_callers_has_its_own_write_confirmed(network):
    async def write(name):
        for number in range(3):
            a.shared.set_json(name, number)
            await a.confirm()
            assert b.shared.get_json(name) == number

    async with network.clusters("a", "b") as (a, b):
        await asyncio.gather(*map(write, "wxyz"))
        assert driver_of(a).features.confirmer._calls == 0


@on_asyncio
async def test_callers_that_confirm_together_keep_their_timeouts_and_cancellations(network):
    async with network.clusters("a", "b") as (a, _):
        network.pause("b")
        a.shared.set("key", b"v")
        cancelled, patient, hasty, also_hasty, alone = await confirming(a, 9, 9, 1, 1, 8)
        cancelled.cancel()
        alone.cancel()
        await network.run_for(1.5)
        assert cancelled.cancelled()
        assert alone.cancelled()
        assert type(hasty.exception()) is type(also_hasty.exception()) is UnconfirmedError
        assert str(hasty.exception()) == str(also_hasty.exception())
        assert hasty.exception() is not also_hasty.exception()
        assert not patient.done()
        network.resume("b")
        await patient
        assert driver_of(a).features.confirmer._calls == 0


@pytest.mark.parametrize(
    "timeouts", [[None] * 4, [None, None, None, 60], [60, None, None, None], [60, 61, 62, 63]]
)
def test_callers_that_confirm_together_count_towards_the_limit(monkeypatch, gossip_seed, timeouts):
    monkeypatch.setattr(confirm, "CALLS_MAX", 3)

    @on_asyncio
    async def play(network):
        async with network.clusters("a", "b") as (a, _):
            a.shared.set("key", b"v")
            tasks = await confirming(a, *timeouts)
            results = await asyncio.gather(*tasks, return_exceptions=True)
            assert results[:3] == [None] * 3
            assert isinstance(results[3], UnconfirmedError)
            assert driver_of(a).features.confirmer._calls == 0

    play(gossip_seed)


# -- with the member's own thread ---------------------------------------------------------


@pytest.mark.sockets
@pytest.mark.long
def test_writes_return_while_the_members_thread_is_busy_and_keep_their_time():
    with pair() as (a, b):
        with held(a):
            a.state.set("own", b"v")
            a.shared.set("key", b"earlier")
            assert len(a.members()) == 2  # other reads do not wait for the writes
            b.shared.set("key", b"later")
        b.confirm()
        a.confirm()
        assert a.shared.get("key") == b.shared.get("key") == b"later"
        assert b.state.get("own", "a") == b"v"


@pytest.mark.sockets
@pytest.mark.long
def test_a_read_in_another_thread_waits_for_a_queued_write(monkeypatch):
    with start_member("a", HERE) as a, ThreadPoolExecutor() as pool, held(a) as release:
        a.shared.set("key", b"v")
        soon = a._thread.soon
        monkeypatch.setattr(a._thread, "soon", lambda call: (soon(call), release.set()))
        assert pool.submit(a.shared.get, "key").result(SOON) == b"v"


@pytest.mark.sockets
@pytest.mark.long
def test_a_read_waits_for_the_write_of_its_key_in_each_spelling(monkeypatch):
    with start_member("a", HERE, leave_linger=0) as a:
        soon = a._thread.soon
        spellings = [
            (a.shared, Key.FIRST, lambda: a.shared.get(key="k")),
            (a.shared, "k", lambda: a.shared.get(Key.FIRST)),
            (a.shared, "k", lambda: a.shared.get_text("k").encode()),
            (a.shared, "count", lambda: b"%d" % a.shared.get(COUNT)),
            (a.shared, "k2", lambda: a.shared.items(prefix=Key.FIRST)[-1].value),
            (a.shared, "k2", lambda: a.shared.items()[-1].value),
            (a.shared, "k", lambda: next(a.shared.changes("k")).value),
            (a.state, "k", lambda: a.state.get(member="a", key="k")),
            (a.state, "k", lambda: a.state.get(Key.FIRST, a.local)),
            (a.state, "k", lambda: a.state.get_text("k", Name.LOCAL).encode()),
            (a.state, "k", lambda: b"%d" % a.state.get_json("k", None)),
            (a.state, "k2", lambda: a.state.items(prefix="k")[-1].value),
            (a.state, "k2", lambda: a.state.items(member="a")[-1].value),
        ]
        for number, (view, key, read) in enumerate(spellings):
            with held(a) as release, monkeypatch.context() as patch:
                view.set(key, b"%d" % number)
                patch.setattr(a._thread, "soon", lambda call: (soon(call), release.set()))
                assert read() == b"%d" % number


@pytest.mark.sockets
@pytest.mark.long
def test_a_read_does_not_wait_for_the_writes_of_other_keys():
    with start_member("a", HERE, leave_linger=0) as a:
        a.shared.set("flag", b"on")
        assert a.shared.get("flag") == b"on"
        with held(a):
            a.shared.set("flag/1", b"v")
            a.state.set("load", b"v")
            assert a.shared.get("flag") == b"on"
            assert a.shared.get("load") is a.shared.get(COUNT) is None
            assert a.state.get(key="flag/1") is a.state.get("load", "b") is None
            assert a.shared.items("load") == a.state.items(prefix="flag") == []
            assert a.state.items(member="b") == []
            assert queued(a) == 2


@pytest.mark.sockets
@pytest.mark.long
def test_a_backup_and_the_last_save_cover_writes_that_race_with_the_end(tmp_path):
    returned = []
    has_begun = threading.Event()

    def write_until_refused(name):
        with pytest.raises(LocalProtocolError):  # noqa: PT012 - any of the writes
            for number in range(100_000):
                a.shared.set(f"{name}/{number}", b"v")
                returned.append(f"{name}/{number}")
                has_begun.set()

    with ThreadPoolExecutor() as pool:
        with start_member("a", HERE, store=tmp_path / "store") as a:
            a.shared.set("first", b"v")
            a.backup(tmp_path / "backup")
            writers = pool.map(write_until_refused, "xyz")
            assert has_begun.wait(SOON)
        list(writers)
    for name, expected in [("store", {"first", *returned}), ("backup", {"first"})]:
        with start_member("a", HERE, store=tmp_path / name) as reopened:
            assert {item.key for item in reopened.shared.items()} == expected


@pytest.mark.sockets
@pytest.mark.long
def test_the_end_of_a_block_reports_a_queued_write_that_reached_nobody():
    with start_member("gone", HERE) as gone:
        seed = gone.local.address
    a = start_member("a", HERE, join=[seed], start_timeout=0, drain_timeout=0.1)
    with held(a):
        a._thread.end()
        a.shared.set("key", b"v")
    with pytest.raises(PeerUnreachableError, match="are lost"):
        a.close()


@pytest.mark.sockets
@pytest.mark.long
def test_a_signal_handler_that_interrupts_a_write_can_close_the_member(monkeypatch):
    def interrupted(*_):
        a.close()
        return True

    monkeypatch.setattr(Store, "has_ample_room", interrupted)
    with start_member("a", HERE) as a, pytest.raises(LocalProtocolError, match="has stopped"):
        a.shared.set("key", b"v")
