"""An empty value is a value: no read, watch or peer takes it for a missing key."""

import pytest
import trio

from trio_gossip import SharedValue, StateChange, StateItem

MAPS = {
    "state": lambda member: member.state,
    "shared": lambda member: member.shared,
    "expiring": lambda member: member.expiring("m", ttl=60),
}


@pytest.fixture
async def member(gossip_network):
    async with gossip_network.clusters("a") as (member,):
        yield member


async def unread(changes):
    """Return the values that a watch reports before it falls silent."""
    values = []
    with trio.move_on_after(0.01):
        async for change in changes:
            values.append(change.value)
    return values


@pytest.mark.parametrize("kind", MAPS)
async def test_a_watch_reports_each_change_to_and_from_an_empty_value(member, kind):
    view = MAPS[kind](member)
    with view.changes() as changes:
        for value in (b"", b"full", b""):
            view.set("key", value)
            assert await unread(changes) == [value]
        view.set("key", b"")
        assert await unread(changes) == []
        view.delete("key")
        assert await unread(changes) == [None]


@pytest.mark.parametrize("kind", MAPS)
async def test_a_key_with_an_empty_value_exists_until_it_is_deleted(member, kind):
    view = MAPS[kind](member)
    view.set("key", b"")
    assert (view.get("key"), view.get_text("key")) == (b"", "")
    assert view.items() == [StateItem("a", "key", b"")]
    with pytest.raises(ValueError, match="does not hold JSON"):
        view.get_json("key")
    with view.changes() as changes:
        assert await unread(changes) == [b""]
        assert [view.delete("key"), view.delete("key")] == [True, False]
        assert await unread(changes) == [None]


async def test_an_empty_value_is_not_replaced_by_a_declared_default(member):
    member.shared.set("key", b"")
    with pytest.raises(ValueError, match="the value of the key"):
        member.shared.get(SharedValue("key", int, default=7))


async def test_empty_values_reach_the_watches_of_a_peer(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        for view_of in MAPS.values():
            with view_of(b).changes() as changes, trio.fail_after(5):
                view_of(a).set("key", b"")
                assert await anext(changes) == StateChange("a", "key", b"")


def test_only_a_removal_decodes_to_the_default():
    assert StateChange("a", "key", b"0").json(default=7) == 0
    assert StateChange("a", "key", b"null").json(default=7) is None
    assert StateChange("a", "key", None).json(default=0) == 0
    with pytest.raises(ValueError, match="does not hold JSON"):
        StateChange("a", "key", b"").json(default=7)
