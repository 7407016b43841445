"""Reading and writing replicated state through ``cluster.state`` and ``cluster.shared``."""

import json
from enum import StrEnum
from functools import partial

import pytest
import trio

from trio_gossip import LocalProtocolError, StateChange, StateItem
from trio_gossip._runtime.state.watch import CHANGES_SUBSCRIPTIONS_MAX


async def settled(*clusters, key, value, of=None):
    """Wait until every member has the given value for a key, or has no value if it is None."""
    for each in clusters:
        view = each.shared if of is None else each.state
        get = view.get if of is None else partial(view.get, member=of)
        with view.changes(key) as changes:
            while get(key) != value:
                await anext(changes)


@pytest.mark.long
async def test_a_members_key_replicates_to_all_and_is_removed_with_the_member(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        a.state.set("load", b"0.5")
        assert a.state.get("load") == b"0.5"
        await settled(b, c, key="load", value=b"0.5", of="a")
        assert b.state.get("load") is None, "get must default to the local member"
        assert b.state.items() == [StateItem("a", "load", b"0.5")]
        assert b.state.items("lo", a.local) == [StateItem("a", "load", b"0.5")]
        assert not b.state.items("x")
        assert a.state.delete("load")
        assert not a.state.delete("load")
        await settled(b, c, key="load", value=None, of="a")
        a.state.set("load", b"0.7")
        await settled(b, key="load", value=b"0.7", of="a")
        await gossip_network.crash("a")
        await b.wait_member("a", state="failed")
        assert b.state.get("load", "a") == b"0.7"
        await settled(b, c, key="load", value=None, of="a")


async def test_the_last_writer_of_a_shared_key_wins_everywhere(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        gossip_network.partition({"a"}, {"b", "c"})
        a.shared.set("leader", b"a")
        await trio.sleep(1)
        b.shared.set("leader", b"b")
        await settled(c, key="leader", value=b"b")
        gossip_network.heal()
        await settled(a, b, c, key="leader", value=b"b")
        assert c.shared.items() == [StateItem("b", "leader", b"b")]
        assert c.shared.delete("leader")
        await settled(a, b, key="leader", value=None)


@pytest.mark.long
async def test_a_newcomer_has_all_state_soon_after_its_join(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, _):
        await gossip_network.crash("c")
        a.state.set("long", b"x" * 65_536)
        b.shared.set("name", b"production")
        await trio.sleep(60)
        newcomer = await gossip_network.restart("c")
        with trio.fail_after(1):
            await settled(newcomer, key="long", value=b"x" * 65_536, of="a")
            await settled(newcomer, key="name", value=b"production")


async def test_changes_start_with_the_current_items_and_then_follow_updates(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        a.state.set("x/1", b"one")
        a.state.set("y", b"other")
        await settled(b, key="y", value=b"other", of="a")
        with b.state.changes("x/") as changes, b.shared.changes() as shared:
            assert await anext(changes) == StateChange("a", "x/1", b"one")
            a.state.set("x/1", b"two")
            assert await anext(changes) == StateChange("a", "x/1", b"two")
            a.shared.set("s", b"1")
            assert await anext(shared) == StateChange("a", "s", b"1")
            a.state.set("x/2", b"short-lived")
            await settled(b, key="x/2", value=b"short-lived", of="a")
            a.state.delete("x/2")
            a.state.delete("x/1")
            a.state.set("x/3", b"three")
            await settled(b, key="x/3", value=b"three", of="a")
            assert await anext(changes) == StateChange("a", "x/1", None)
            assert await anext(changes) == StateChange("a", "x/3", b"three")


@pytest.mark.long
async def test_unread_changes_are_coalesced_to_one_per_key(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with a.state.changes() as changes:
            for number in range(1000):
                a.state.set("counter", str(number).encode())
                a.state.set("gone", b"")
                a.state.delete("gone")
            assert await anext(changes) == StateChange("a", "counter", b"999")
            with trio.move_on_after(1) as scope:
                await anext(changes)
            assert scope.cancelled_caught


async def test_changes_end_with_the_cluster(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.state.set("k", b"v")
        changes = a.state.changes()
    assert [change async for change in changes] == [StateChange("a", "k", b"v")]
    assert [change async for change in a.state.changes()] == [StateChange("a", "k", b"v")]
    with pytest.raises(LocalProtocolError, match="stopped"):
        a.state.set("k", b"v")


@pytest.mark.long
async def test_invalid_arguments_and_exceeded_limits_raise_clear_errors(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with pytest.raises(LocalProtocolError, match="65537 bytes is over the limit"):
            a.shared.set("k", bytes(65_537))
        for call in (
            lambda: a.state.set(1, b""),
            lambda: a.state.get(b"k"),
            lambda: a.shared.items(None),
            lambda: a.state.changes(1),
            lambda: a.state.get("k", 3),
        ):
            with pytest.raises(TypeError, match="must be text"):
                call()
        for number in range(1024):
            a.state.set(f"k{number}", b"")
        with pytest.raises(LocalProtocolError, match="the limit is"):
            a.state.set("one more", b"")
        a.state.set("k0", b"replaced")
        a.state.delete("k1")


async def test_an_empty_member_name_matches_no_member(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.state.set("k", b"v")
        a.shared.set("k", b"v")
        assert a.state.get("k", "") is None, "an empty name must not mean the local member"
        assert a.state.items(member="") == []
        assert a.state.get("k", "nobody") is None


async def test_invalid_keys_read_as_absent_and_cannot_be_written(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        for key in ("", "x" * 257, "\N{EURO SIGN}" * 86, "\ud800"):
            for view in (a.state, a.shared):
                assert view.get(key) is None
                assert not view.delete(key)
                with pytest.raises(LocalProtocolError, match="1 to 256 bytes of UTF-8"):
                    view.set(key, b"")
        for value in ("text", bytearray(b"v"), memoryview(b"v"), None, 1):
            with pytest.raises(TypeError, match="value must be bytes"):
                a.shared.set("k", value)
        for key in (Kind.ONE, "\N{EURO SIGN}" * 85, "\x00", "x" * 256):
            a.shared.set(key, b"v")
            await settled(b, key=str(key), value=b"v")


class Kind(StrEnum):
    ONE = "one"


async def test_a_member_that_has_left_can_read_but_not_write(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        a.state.set("k", b"v")
        await settled(b, key="k", value=b"v", of="a")
        await b.leave()
        for call in (lambda: b.shared.set("k", b"v"), lambda: b.shared.delete("k")):
            with pytest.raises(LocalProtocolError):
                call()
        assert b.state.get("k", "a") == b"v"
        assert not b.shared.items()


async def test_a_cancelled_iteration_loses_no_change(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with a.state.changes() as changes:
            a.state.set("k", b"1")
            with trio.CancelScope() as scope:
                scope.cancel()
                await anext(changes)
            assert await anext(changes) == StateChange("a", "k", b"1")
            with trio.move_on_after(1):
                await anext(changes)
            a.state.set("k", b"2")
            assert await anext(changes) == StateChange("a", "k", b"2")


async def test_closing_an_iteration_ends_it_for_all_waiting_readers(gossip_network):
    ended = []

    async def read(changes):
        ended.append([change async for change in changes])

    async with gossip_network.clusters("a") as (a,), trio.open_nursery() as nursery:
        changes = a.state.changes()
        for _ in range(2):
            nursery.start_soon(read, changes)
        await trio.sleep(1)
        a.state.set("k", b"1")
        await trio.sleep(1)
        changes.close()
        changes.close()
        a.state.set("k", b"2")
    assert sorted(map(len, ended)) == [0, 1]


async def test_abandoned_change_iterators_do_not_count_towards_the_limit(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.shared.set("k", b"v")
        for _ in range(CHANGES_SUBSCRIPTIONS_MAX + 1):
            async for change in a.shared.changes():
                assert change.value == b"v"
                break


async def test_writing_the_same_value_again_changes_nothing(gossip_network):
    """Otherwise a watcher that writes the same value back on each change would loop forever."""
    async with gossip_network.clusters("a") as (a,):
        a.shared.set("key", b"value")
        with trio.move_on_after(1.0), a.shared.changes() as changes:
            async for change in changes:
                a.shared.set(change.key, change.value)
                assert not changes._pending


@pytest.mark.long
async def test_writes_of_a_short_lived_member_replicate_after_every_restart(gossip_network):
    """Writes and deletions still take effect after more than 16 restarts."""
    async with gossip_network.clusters("a", "b") as (a, b):
        for run in range(1, 21):
            async with gossip_network.cluster("tool") as tool:
                await tool.join([a.local.address])
                tool.shared.set("version", b"%d" % run)
                await tool.leave()
            await settled(a, b, key="version", value=b"%d" % run)
            await trio.sleep(2.0)


@pytest.mark.long
async def test_state_arrives_also_where_datagrams_are_blocked(gossip_network):
    """Unanswered pings cannot detect a digest mismatch, so push/pull has to carry the state."""
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        await gossip_network.run_for(60)  # until pings have shown that all digests match
        gossip_network.lossy(1.0)
        a.state.set("load", b"0.5")
        a.shared.set("mode", b"fast")
        with trio.fail_after(120):
            await settled(b, c, key="load", value=b"0.5", of="a")
            await settled(b, c, key="mode", value=b"fast")


async def test_text_and_json_values_round_trip(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        a.state.set_text("place", "Köln")
        a.state.set_json("load", {"cpu": 0.5, "jobs": ["ü", None, 3]})
        b.shared.set_json("limit", 7)
        b.shared.set_text("leader", "a")
        await settled(b, key="load", value=a.state.get("load"), of="a")
        await settled(a, key="leader", value=b"a")
        assert b.state.get_text("place", "a") == "Köln"
        assert b.state.get_json("load", "a") == {"cpu": 0.5, "jobs": ["ü", None, 3]}
        assert (a.shared.get_json("limit"), a.shared.get_text("leader")) == (7, "a")
        assert a.shared.get_json("nothing") is a.shared.get_text("nothing") is None
        with pytest.raises(ValueError, match="JSON"):
            a.state.set_json("load", float("nan"))
        with pytest.raises(TypeError):
            a.state.set_json("load", b"bytes")
        a.state.set("raw", b"\xff{")
        with pytest.raises(ValueError, match="decode"):
            a.state.get_json("raw")
        a.shared.set("deep", b"[" * 60_000)
        with pytest.raises(ValueError, match="too deep"):
            a.shared.get_json("deep")


async def test_a_default_is_returned_for_a_missing_key_and_is_not_written(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.shared.set("empty", b"")
        a.shared.set_json("null", None)
        for get in (a.shared.get, a.shared.get_text, a.shared.get_json):
            assert get("missing", default=7) == 7
        assert (a.shared.get("empty", 7), a.shared.get_json("null", 7)) == (b"", None)
        assert [each.key for each in a.shared.items()] == ["empty", "null"]


@pytest.mark.parametrize(
    ("value", "error"),
    [(b"False", json.JSONDecodeError), (b"\xff{", UnicodeDecodeError), (b"[" * 9999, ValueError)],
    ids=["syntax", "encoding", "depth"],
)
async def test_an_error_from_decoding_names_the_key(gossip_network, value, error):
    async with gossip_network.clusters("a") as (a,):
        for view in (a.state, a.shared):
            view.set("flag/beta", value)
            with view.changes() as changes:
                readers = view.items()[0].json, (await anext(changes)).json
            for read in (*readers, partial(view.get_json, "flag/beta")):
                with pytest.raises(error, match="key 'flag/beta'"):
                    read()


async def test_items_and_changes_decode_their_json(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.shared.set_json("limit", [7])
        with a.shared.changes() as changes:
            assert a.shared.items()[0].json() == (await anext(changes)).json() == [7]
            a.shared.delete("limit")
            removal = await anext(changes)
        assert (removal.json(), removal.json(default=3)) == (None, 3)


async def test_writes_after_a_brief_clock_jump_are_accepted(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        await gossip_network.run_for(5.5)  # between two checks of the wall clock
        gossip_network.set_clock("a", 7200.0)
        a.shared.set("leader", b"early")
        a.state.set("load", b"early")
        await gossip_network.run_for(1.0)
        gossip_network.set_clock("a", 0.0)
        await settled(b, key="leader", value=b"early")
        a.shared.set("leader", b"late")
        a.state.set("load", b"late")
        with trio.fail_after(10):
            await settled(b, key="leader", value=b"late")
            await settled(b, key="load", value=b"late", of="a")


async def test_after_a_restart_with_a_slow_clock_the_former_keys_are_gone(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        a.state.set("old", b"v")
        await settled(b, c, key="old", value=b"v", of="a")
        await gossip_network.crash("a")
        gossip_network.set_clock("a", -600.0)
        a = await gossip_network.restart("a")
        a.state.set("new", b"w")
        with trio.fail_after(10):
            await settled(b, c, key="old", value=None, of="a")
            await settled(b, c, key="new", value=b"w", of="a")


async def test_json_that_is_nested_too_deeply_is_a_value_error(gossip_network):
    value = []
    for _ in range(100_000):
        value = [value]
    async with gossip_network.clusters("a") as (a,):
        for view in (a.state, a.shared):
            with pytest.raises(ValueError, match="nested too deeply"):
                view.set_json("key", value)
            assert not view.items()


@pytest.mark.parametrize("names", ["az", "za"])
async def test_a_key_can_be_deleted_before_it_has_arrived(gossip_network, names):
    """The calls take a fraction of a millisecond, so the names must not decide."""
    gossip_network.set_faults(latency=0.00005)
    async with gossip_network.clusters(*names) as (web, worker):

        @worker.answers("work")
        async def work(question):
            assert not worker.shared.delete(question.payload.decode())

        for key in "kkklmn":
            web.shared.set(key, b"pending")
            await web.ask(worker.local, "work", key.encode())
            await trio.sleep(0.5)
            assert web.shared.items() == worker.shared.items() == []


@pytest.mark.parametrize("names", ["az", "za"])
async def test_a_deletion_spares_a_later_write_that_has_not_seen_it(gossip_network, names):
    gossip_network.set_faults(latency=0.00005)
    async with gossip_network.clusters(*names) as (web, worker):

        @worker.answers("reset")
        async def reset(question):
            worker.shared.delete(question.payload.decode())

        for key in "klmn":
            await web.ask(worker.local, "reset", key.encode())
            web.shared.set(key, b"new")
            await trio.sleep(0.5)
            assert web.shared.get(key) == worker.shared.get(key) == b"new"
