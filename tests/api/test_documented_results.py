"""What the API's docstrings promise for the less usual arguments, orders and states."""

import attrs
import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.api.lone import complete, forever, on_each_loop, run_alone
from tests.drivers import driver_of
from tests.runtime.world import next_of, seed_of, until
from trio_gossip import (
    AnswerError,
    Call,
    LocalProtocolError,
    MessageReceived,
    PeerUnreachableError,
)
from trio_gossip_transports import Key

DOUBLE = Call("double", int, int)


@on_each_loop
def test_a_block_of_presence_may_be_entered_again_and_each_entry_ends_with_its_block(loop):
    async def main(a):
        block = a.presence.enter_json("room", "who", [1])
        with block:
            with block:
                assert [entry.json() for entry in a.presence.list("room")] == [[1], [1]]
            assert len(a.presence.list("room")) == 1
        assert a.presence.list("room") == ()

    run_alone(loop, main)


@on_each_loop
def test_a_stream_gives_its_items_before_its_error_and_nothing_outside_its_block(loop):
    async def main(a):
        @a.answers("items")
        async def generate(_):
            yield b"1"
            yield b""
            raise ValueError("broken")

        async with a.stream("a", "items") as items:
            assert [await anext(items), await anext(items)] == [b"1", b""]
            for _ in range(2):
                with pytest.raises(AnswerError, match="broken"):
                    await anext(items)

        async with a.stream("a", "items") as items:
            await anext(items)
        with pytest.raises(LocalProtocolError, match="only be read inside its block"):
            await anext(items)

    run_alone(loop, main)


def test_only_an_empty_mapping_asks_every_member_and_each_false_wildcard_warns_once(caplog):
    async def main(a):
        @a.answers_json("echo")
        async def echo(value):
            return value

        assert await complete(a.ask_all_json({}, "echo", 0)) == [("a", 0)]
        assert await a.ask("a", "echo") == b"null"  # an empty request is None
        assert caplog.messages == []
        for tag in ("", "*", "", "*"):
            assert await complete(a.ask_all(tag, "echo")) == []
        assert len(caplog.messages) == 2

    caplog.set_level("WARNING")
    run_alone("trio", main)


@on_each_loop
def test_ask_all_lists_a_suspect_as_missing_without_calling_it(loop, monkeypatch):
    async def main(a):
        monkeypatch.setattr(type(driver_of(a).features.ownership), "suspects", lambda *_: ["b"])
        a.answers("forever")(forever)
        async with a.ask_all({}, "forever") as replies:
            assert replies.missing["a"] is None
            assert type(replies.missing["b"]) is PeerUnreachableError
            assert replies.missing["b"].may_have_begun is False

    run_alone(loop, main)


def test_a_comma_in_a_tag_separates_nothing_and_a_mapping_requires_all_its_tags():
    async def main(a):
        a.update_tags({"zone": "z"})
        assert a.members(tag="role=a,zone=z") == a.members(tag={"role": "a", "zone": "y"}) == ()
        assert a.members(tag={"role": "a", "zone": "z"}) == a.members(tag="zone") == (a.local,)
        a.update_tags({"role": "a,zone=z"})
        assert a.members(tag="role=a,zone=z") == (a.local,)

    run_alone("trio", main)


def test_the_time_left_is_that_of_the_last_write_and_at_most_that_of_the_map(monkeypatch):
    async def main(a):
        keys = a.expiring("map", ttl=30)
        assert keys.time_left("key") is None
        keys.set("key", b"", ttl=10)
        await trio.sleep(1)
        assert keys.time_left("key") == pytest.approx(9, abs=0.01)
        keys.set("key", b"", ttl=None)
        assert keys.time_left("key") == pytest.approx(30, abs=0.01)

        # This is how a key looks if its writer's clock is ahead.
        monkeypatch.setattr(type(driver_of(a).features.expiring), "time_left", lambda *_: 31)
        assert keys.time_left("key") == 30

    run_alone("trio", main)


@pytest.mark.parametrize("remember", [True, False])
async def test_a_seed_that_has_responded_is_kept_for_retries_unless_remember_is_false(
    world, remember
):
    await world.start("a")
    b = await world.start("b")
    (result,) = await b.join([seed_of("a")], remember=remember)
    assert result.joined
    assert list(b._joiner._seeds) == ([seed_of("a")] if remember else [])


async def test_a_member_that_has_left_still_pings_and_sends_and_is_listed_only_on_request(world):
    a, b = await world.cluster_of("ab")
    await b.leave()
    assert await b.ping("a") > 0
    with a.events() as events:
        await b.send_reliable("a", b"reliable")
        b.send("a", b"datagram")
        received = [await next_of(events, MessageReceived) for _ in range(2)]
    assert [message.payload for message in received] == [b"reliable", b"datagram"]
    assert [member.name for member in a.members()] == ["a"]
    assert sorted(member.name for member in a.members(all=True)) == ["a", "b"]


def test_the_state_of_a_member_is_read_by_its_name_or_its_record_and_sorted_by_key():
    async def main(a):
        for key in ("b", "a", "deleted"):
            a.state.set_text(key, key)
        assert (a.state.delete("deleted"), a.state.delete("deleted")) == (True, False)
        for member in (None, "a", a.local):
            assert a.state.get("a", member) == b"a"
            assert [item.key for item in a.state.items("", member)] == ["a", "b"]
        assert a.state.get("a", "other") is None
        assert a.state.items("", "other") == []

    run_alone("trio", main)


async def test_the_items_of_the_state_are_those_of_all_members_unless_one_is_named(world):
    a, b = await world.cluster_of("ab")
    for member in (b, a):
        member.state.set("key", b"")
    await until(lambda: b.state.get("key", "a") is not None)
    assert [item.owner for item in b.state.items()] == ["a", "b"]
    assert [item.owner for item in b.state.items(member="a")] == ["a"]


async def test_restore_takes_the_named_keys_or_all_and_none_if_one_is_not_set_aside(world):
    a = await world.start("a")
    records = driver_of(a).features.state.shared
    a.shared.set("template", b"saved")
    (template,) = records.items()
    records.aside |= {key: attrs.evolve(template, key=key) for key in "zyxw"}
    with pytest.raises(LocalProtocolError, match="'other'"):
        a.shared.restore("x", "other")
    assert a.shared.get("x") is None
    assert a.shared.restore("z", "x", "z") == ["x", "z"]
    assert [a.shared.get(key) for key in "wxyz"] == [None, b"saved", None, b"saved"]
    assert a.shared.restore() == ["w", "y"]
    assert [a.shared.get(key) for key in "wxyz"] == [b"saved"] * 4


def test_only_the_first_erasure_of_the_tags_is_reported(monkeypatch):
    remarks = []

    async def main(a):
        # The log has a rate limit of its own, which would hide a second warning.
        monkeypatch.setattr(driver_of(a), "remark", remarks.append)
        for meta in (b"other", b"?role=a", b""):
            a.update_meta(meta)
            assert len(remarks) == 1

    run_alone("trio", main)


def test_the_statistics_count_keys_and_unread_messages():
    async def main(a):
        await a.keys.install(Key.generate())
        with a.subscribe("topic") as messages:
            a.publish("topic", bytes(1000))
            await wait_all_tasks_blocked()
            statistics = a.statistics()
            assert (statistics.keys, statistics.silent_seeds) == (2, 0)
            assert statistics.topic_unread_bytes >= 1000
            await anext(messages)
            assert a.statistics().topic_unread_bytes == 0

    run_alone("trio", main)


@on_each_loop
def test_an_empty_response_is_none_and_a_declared_call_reaches_all_members(loop):
    async def main(a):
        @a.answers("nothing")
        async def nothing(_):
            pass

        @a.answers(DOUBLE)
        async def double(number):
            return 2 * number

        assert await a.ask_json("a", "nothing") is None
        assert await complete(a.ask_all({}, DOUBLE, 2)) == [("a", 4)]

    run_alone(loop, main)
