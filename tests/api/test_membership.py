"""Membership: joining, leaving, listing members, waiting for states, and explanations."""

import pytest
import trio
import trio.testing

from tests.runtime.world import address_of, config_of, names_of, seed_of, soon, state_at, until
from trio_gossip import (
    ConfigError,
    LocalProtocolError,
    MemberJoined,
    MemberLeft,
    MemberState,
    MemberUpdated,
    open_cluster,
)
from trio_gossip_transports import MemoryNetwork


async def test_a_lone_member_knows_itself(world):
    cluster = await world.start("a", meta=b"rack 7")
    assert cluster.members() == (cluster.local,)
    assert cluster.local.name == "a"
    assert cluster.local.address == address_of("a")
    assert cluster.local.meta == b"rack 7"
    assert cluster.local.state is MemberState.ALIVE
    assert cluster.member("a") == cluster.local
    assert cluster.member("nobody") is None
    assert cluster.health_score == 0
    assert repr(cluster) == "<Cluster 'a' at 10.0.0.1:7946, 1 members>"


async def test_peers_see_the_advertised_address(world):
    a = await world.start("a")
    # As behind NAT: the member binds one address and advertises another.
    b = await world.start("b", advertise=address_of("b", 9999))
    await b.join([seed_of("a")])
    assert (await soon(a.wait_member, "b")).address == address_of("b", 9999)


async def test_binding_a_wildcard_address_without_advertise_is_rejected():
    async with MemoryNetwork().transport("0.0.0.0") as transport:
        with pytest.raises(ConfigError, match="set advertise"):
            async with open_cluster(config_of("a"), transport):
                pytest.fail("a member with an unreachable address must not start")


async def test_exiting_the_block_leaves_gracefully(world):
    a = await world.start("a")
    async with world.network.transport("10.0.0.2") as transport:
        async with open_cluster(config_of("b"), transport) as b:
            await b.join([seed_of("a")])
            await soon(a.wait_member, "b")
        # The leave was acknowledged, so there is no need to wait.
        assert state_at(a, "b") is MemberState.LEFT


async def test_leaving_the_block_after_leave_does_not_leave_twice(world):
    a = await world.start("a")
    with a.events() as events:
        async with world.network.transport("10.0.0.2") as transport:
            async with open_cluster(config_of("b"), transport) as b:
                await b.join([seed_of("a")])
                assert await b.leave() == 1
                before = trio.current_time()
            assert trio.current_time() == before
        changes = [await events.__anext__() for _ in range(2)]
    assert [type(change) for change in changes] == [MemberJoined, MemberLeft]


async def test_leave_without_reachable_peers_returns_at_its_timeout(world):
    a, _ = await world.cluster_of("ab")
    world.network.partition(*(life.transport for life in world.lives.values()))
    start = trio.current_time()
    assert await a.leave() == 0
    assert trio.current_time() - start == pytest.approx(5.0, abs=0.01)


async def test_a_lone_member_leaves_at_once(world):
    a = await world.start("a")
    start = trio.current_time()
    assert await a.leave() == 0
    assert trio.current_time() == start
    assert a.local.state is MemberState.LEFT


async def test_concurrent_leave_calls_both_return_the_ack_count(world):
    a, _ = await world.cluster_of("ab")
    counts = []

    async def leave():
        counts.append(await a.leave())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(leave)
        nursery.start_soon(leave)
    assert counts == [1, 1]


async def test_the_same_process_leaves_and_comes_back(world):
    a, b, c = await world.cluster_of("abc")
    for _ in range(3):
        assert await b.leave() == 2
        assert [state_at(x, "b") for x in (a, c)] == [MemberState.LEFT] * 2
        with pytest.raises(LocalProtocolError, match="has left"):
            b.broadcast(b"too late")
        with pytest.raises(LocalProtocolError, match="has left"):
            b.update_meta(b"too late")
        results = await b.join([seed_of("a")])
        assert results[0].joined
        assert b.local.state is MemberState.ALIVE
        with trio.fail_after(2):
            await a.wait_member("b")
            await c.wait_member("b")
    assert [names_of(x) for x in (a, b, c)] == [list("abc")] * 3


async def test_a_meta_update_reaches_all_members(world):
    clusters = await world.cluster_of("abcd")
    with clusters[3].events() as events:
        clusters[0].update_meta(b"version 2")
        event = await soon(events.__anext__)
    assert isinstance(event, MemberUpdated)
    assert event.member.meta == b"version 2"
    assert event.previous is not None
    assert event.previous.meta == b""
    await until(lambda: all(c.member("a").meta == b"version 2" for c in clusters))


async def test_oversized_or_mistyped_meta_is_rejected_and_changes_nothing(world):
    a = await world.start("a", meta=b"old")
    before = a.local
    with pytest.raises(LocalProtocolError, match="513 bytes"):
        a.update_meta(bytes(513))
    for wrong in ("text", bytearray(1)):
        with pytest.raises(TypeError, match="meta must be bytes"):
            a.update_meta(wrong)
    assert a.local == before
    a.update_meta(bytes(512))
    assert a.local.meta == bytes(512)


async def test_explain_lists_a_members_changes_and_accusers(world):
    a, _, _ = await world.cluster_of("abc")
    await world.kill("b")
    await soon(a.wait_member, "b", state="failed")
    lines = a.explain("b", verbose=True).splitlines()
    assert len(lines) == 3
    for line, what in zip(lines, ("joined", "suspected", "failed"), strict=True):
        assert f"s ago: b {what}" in line
        assert "at 10.0.0.2:7946" in line
        assert "life 1000" in line
    assert "suspected by" in lines[2]
    assert a.explain("stranger") == "stranger: no changes recorded"


async def test_explain_shows_the_previous_values_of_an_update(world):
    a = await world.start("a", meta=b"123")
    a.update_meta(b"12345")
    assert "before: 10.0.0.1:7946, 3 bytes of meta" in a.explain("a", verbose=True)


async def test_statistics_count_members_subscriptions_and_streams(world):
    a, _ = await world.cluster_of("ab")
    with a.events():
        statistics = a.statistics()
    assert statistics.engine.active == 2
    assert statistics.engine.members == 2
    assert statistics.subscriptions == 1
    assert statistics.streams == 0
    assert statistics.streams_rejected == 0
    assert statistics.events_missed == 0
    assert statistics.transport == world.lives["a"].transport.statistics()
    assert a.statistics().subscriptions == 0


async def test_a_stopped_cluster_rejects_operations_but_allows_reads(world):
    a, _ = await world.cluster_of("ab")
    await world.kill("a")
    stopped = "the cluster has stopped"
    for call in (lambda: a.broadcast(b""), lambda: a.send("b", b""), lambda: a.update_meta(b"")):
        with pytest.raises(LocalProtocolError, match=stopped):
            call()
    for start in (
        lambda: a.join([seed_of("b")]),
        lambda: a.leave(),
        lambda: a.ping("b"),
        lambda: a.wait_member("nobody"),
        lambda: a.send_reliable("b", b""),
    ):
        with pytest.raises(LocalProtocolError, match=stopped):
            await start()
    assert names_of(a) == ["a", "b"]  # reading is still allowed
    with a.events() as events:
        assert [event async for event in events] == []


# -- waiting for a member to be in a state ---------------------------------------------------------


async def test_wait_member_returns_at_once_if_the_state_is_already_reached(world):
    a, _ = await world.cluster_of("ab")
    start = trio.current_time()
    with trio.testing.assert_checkpoints():
        member = await a.wait_member("b")
    assert member == a.member("b")
    assert trio.current_time() == start


async def test_every_state_can_be_waited_for(world):
    a = await world.start("a")
    seen = {}

    async def wait(state):
        seen[state] = (await a.wait_member("b", state=state)).state

    async with trio.open_nursery() as nursery:
        for state in ("alive", "suspect", "failed", "reaped"):
            nursery.start_soon(wait, state)
        b = await world.start("b")
        await b.join([seed_of("a")])
        await world.kill("b")
        await soon(a.wait_member, "b", state=MemberState.FAILED)
        assert "reaped" not in seen
    assert seen == {"alive": "alive", "suspect": "suspect", "failed": "failed", "reaped": "failed"}
    assert a.member("b") is None


async def test_wait_member_can_wait_for_a_graceful_leave(world):
    a, b = await world.cluster_of("ab")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(b.leave)
        assert (await soon(a.wait_member, "b", state="left")).state is MemberState.LEFT
    assert (await soon(a.wait_member, "b", state="reaped")).state is MemberState.LEFT


async def test_a_state_that_does_not_exist_cannot_be_waited_for(world):
    a = await world.start("a")
    with pytest.raises(LocalProtocolError, match="'asleep' is not a member state"):
        await a.wait_member("b", state="asleep")


async def test_a_wait_that_is_cancelled_leaves_no_subscription(world):
    a = await world.start("a")
    with trio.move_on_after(1):
        await a.wait_member("nobody")
    assert a.statistics().subscriptions == 0


async def test_reaping_a_failed_member_does_not_end_a_wait_for_left(world):
    a, _ = await world.cluster_of("ab")
    await world.kill("b")
    with trio.move_on_after(200) as scope:
        await a.wait_member("b", state="left")
    assert scope.cancelled_caught
    assert a.member("b") is None
