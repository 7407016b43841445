"""Joining: the result for each seed, name resolution, and cleanup after an abandoned join."""

from contextlib import nullcontext

import pytest
import trio
import trio.testing

from tests.runtime.world import address_of, names_of, seed_of, soon
from trio_gossip import (
    JoinError,
    LocalProtocolError,
    NameConflict,
    PeerUnreachableError,
    parse_address,
)
from trio_gossip._model.failures import RefusalReason
from trio_gossip._runtime.join import BUSY_TIMEOUTS, OTHER_SEEDS_SECONDS
from trio_gossip.engine._anti_entropy.sessions import PushPullResponder as Responder

# -- one result for each seed ----------------------------------------------------------------------


@pytest.mark.long
async def test_each_seed_has_its_result_in_the_order_given(world):
    await world.cluster_of("bc")
    a = await world.start("a")
    seeds = ["10.0.0.77:7946", seed_of("c"), "10.0.0.78", seed_of("b")]
    results = await soon(a.join, seeds)
    assert [result.seed for result in results] == seeds
    assert [result.joined for result in results] == [False, True, False, True]
    assert [result.address for result in results] == [None, address_of("c"), None, address_of("b")]
    assert [result.members for result in results[1::2]] == [2, 2]
    assert all(isinstance(result.error, PeerUnreachableError) for result in results[::2])
    assert names_of(a) == ["a", "b", "c"]


@pytest.mark.long
async def test_concurrent_joins_beyond_the_limit_of_a_seed_all_succeed(world, monkeypatch):
    # A small table is merged within one turn, and would free its slot before the next join.
    monkeypatch.setattr("trio_gossip.engine._anti_entropy.merge.SLICE", 1)
    seed = await world.start("a", sync_concurrent_max=1)
    others = [await world.start(name) for name in "bcdefg"]
    for each in others[1:]:
        await each.join([seed_of("b")])
    async with trio.open_nursery() as nursery:
        for each in others:
            nursery.start_soon(each.join, [seed_of("a")])
    assert seed.statistics().engine.counters["exchange_refused_busy"]
    await world.wait_agreed([seed, *others])


@pytest.mark.long
@pytest.mark.parametrize(("timeouts", "joins"), [(3, True), (BUSY_TIMEOUTS + 1, False)])
async def test_a_join_outlasts_a_busy_seed_for_a_limited_time(world, monkeypatch, timeouts, joins):
    seed, member = await world.start("a"), await world.start("b")
    until, start = trio.current_time() + timeouts * seed.config.stream_timeout, Responder.start

    def start_unless_busy(self, exchange, frame):
        if trio.current_time() < until:
            self._refuse(exchange, RefusalReason.BUSY, "busy")
        else:
            start(self, exchange, frame)

    monkeypatch.setattr(Responder, "start", start_unless_busy)
    with nullcontext() if joins else pytest.raises(JoinError, match="busy"):
        await member.join([seed_of("a")])
    assert len(member.members()) == 1 + joins
    attempts = seed.statistics().engine.counters["exchange_refused_busy"]
    assert attempts < 1.25 * timeouts * seed.config.stream_timeout  # the pauses grow


@pytest.mark.long
async def test_the_success_of_one_seed_does_not_hide_that_the_name_is_taken(world):
    await world.cluster_of("abc")
    clone = await world.start("a", host="10.0.0.99", incarnation=2000)
    with pytest.raises(JoinError, match="the name a is taken") as caught:
        await soon(clone.join, [seed_of("b"), seed_of("c")])
    assert sorted(result.joined for result in caught.value.results) == [False, True]


@pytest.mark.long
async def test_a_seed_given_twice_has_two_results(world):
    await world.start("b")
    a = await world.start("a")
    results = await a.join([seed_of("b"), seed_of("b")])
    assert [result.joined for result in results] == [True, True]


async def test_joining_no_seeds_returns_an_empty_list_and_checkpoints(world):
    a = await world.start("a")
    with trio.testing.assert_checkpoints():
        assert await a.join([]) == []


@pytest.mark.long
async def test_a_member_that_left_can_rejoin_without_seeds(world):
    """The first member of a cluster has no seeds, but must be able to rejoin."""
    a, b = await world.cluster_of("ab")
    await a.leave()
    assert await a.join([]) == []
    a.shared.set("key", b"value")
    await soon(b.wait_member, "a")


@pytest.mark.long
@pytest.mark.parametrize(
    "bad",
    ["", ":7946", "host:port", "host:-1", "host:65536", "[::1", "b,host:x", "::1:x", "h" * 256],
)
async def test_a_malformed_seed_is_rejected_before_any_connection_is_opened(world, bad):
    await world.start("b")
    a = await world.start("a")
    with pytest.raises(LocalProtocolError):
        await a.join([seed_of("b"), bad])
    await trio.sleep(1)
    assert world.network.statistics().streams_opened == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "several",
    ["{b},{c}", "{b} {c}", "{b};{c}", "{b}, {c},", "{b} , {c}", "\"{b}\" '{c}'", "\n{b}\n{c}\n"],
)
async def test_one_string_may_contain_several_seeds(world, several):
    await world.start("b")
    await world.start("c")
    a = await world.start("a")
    results = await a.join([several.format(b=seed_of("b"), c=seed_of("c"))])
    assert [result.seed for result in results] == [seed_of("b"), seed_of("c")]
    assert names_of(a) == ["a", "b", "c"]


async def test_seeds_of_the_wrong_type_raise_type_error(world):
    a = await world.start("a")
    for wrong in ("10.0.0.2:7946", parse_address("10.0.0.2:7946"), None, [b"10.0.0.2:7946"]):
        with pytest.raises(TypeError):
            await a.join(wrong)


@pytest.mark.long
async def test_seeds_may_be_address_objects_and_come_from_a_generator(world):
    """Iterating a generator twice would hide every failure."""
    a = await world.start("a")
    b = await world.start("b")
    [result] = await a.join(address for address in [b.local.address])
    assert result.joined
    with pytest.raises(JoinError):
        await a.join(text for text in ["10.0.0.77:7946"])


async def test_a_seed_with_port_zero_or_a_wildcard_host_is_rejected(world):
    a = await world.start("a")
    for wrong in ("10.0.0.2:0", "0.0.0.0:7946"):
        with pytest.raises(LocalProtocolError, match="not an address that can be dialled"):
            await a.join([wrong])


@pytest.mark.long
async def test_joining_oneself_is_harmless(world):
    a = await world.start("a")
    with a.events() as events:
        [result] = await a.join([seed_of("a")])
        assert result.joined
        await trio.sleep(60)
        events.end()
        assert [
            event for event in [e async for e in events] if isinstance(event, NameConflict)
        ] == []
    assert names_of(a) == ["a"]
    assert a.local.address == address_of("a")


@pytest.mark.long
async def test_seeds_beyond_the_concurrent_connection_limit_are_all_tried(world, monkeypatch):
    monkeypatch.setattr("trio_gossip._runtime.join.CONCURRENT_DIALS_MAX", 4)
    a = await world.start("a")
    await world.start("b")
    seeds = [f"10.0.1.{number}:1" for number in range(12)]
    results = await soon(a.join, [*seeds, seed_of("b")])
    assert [result.joined for result in results] == [False] * len(seeds) + [True]


@pytest.mark.long
@pytest.mark.parametrize("remember", [True, False])
async def test_a_failed_seed_is_retried_only_with_remember_true(world, remember):
    a = await world.start("a")
    with pytest.raises(JoinError):
        await a.join([seed_of("b")], remember=remember)
    b = await world.start("b")
    with trio.move_on_after(6 * a.config.rejoin_interval):
        await b.wait_member("a")
    assert names_of(b) == (["a", "b"] if remember else ["b"])


@pytest.mark.long
async def test_the_text_of_a_join_error_names_each_seed_with_its_reason(world):
    a = await world.start("a")
    seeds = [f"10.0.1.{number}:1" for number in range(10)]
    with pytest.raises(JoinError) as caught:
        await a.join(seeds[:2])
    assert str(caught.value) == (
        "none of 2 seeds could be joined: 10.0.1.0:1: refused; 10.0.1.1:1: refused"
    )
    with pytest.raises(JoinError, match=r"10\.0\.1\.7:1: refused; and 2 more$"):
        await a.join(seeds)


@pytest.mark.long
async def test_concurrent_joins_each_get_their_own_result(world):
    await world.cluster_of("bcd")
    a = await world.start("a")
    outcomes = {}

    async def join(seed):
        try:
            [result] = await a.join([seed])
        except JoinError as error:
            outcomes[seed] = str(error.exceptions[0])
        else:
            outcomes[seed] = str(result.address)

    seeds = [seed_of(name) for name in "bcd"] + ["10.0.0.77:1"]
    async with trio.open_nursery() as nursery:
        for seed in seeds:
            nursery.start_soon(join, seed)
    assert outcomes == {seed: seed for seed in seeds[:3]} | {"10.0.0.77:1": "10.0.0.77:1: refused"}


@pytest.mark.long
async def test_members_that_all_join_each_other_concurrently_converge(world):
    clusters = [await world.start(name) for name in "abcdef"]
    seeds = [seed_of(name) for name in "abcdef"]
    async with trio.open_nursery() as nursery:
        for cluster in clusters:
            nursery.start_soon(cluster.join, seeds)
    await world.wait_agreed(clusters)
    assert [names_of(cluster) for cluster in clusters] == [list("abcdef")] * 6


@pytest.mark.long
async def test_a_cancelled_join_leaves_no_stream_or_exchange_open(world):
    a = await world.start("a")
    await world.cluster_of("bc")
    world.network.partition("10.0.0.1", ["10.0.0.2", "10.0.0.3"])
    with trio.move_on_after(3) as scope:
        await a.join([seed_of("b"), seed_of("c")])
    assert scope.cancelled_caught
    await trio.testing.wait_all_tasks_blocked()
    statistics = a.statistics()
    assert statistics.streams == 0
    assert statistics.engine.exchanges == 0
    world.network.heal()
    assert [result.joined for result in await a.join([seed_of("b")])] == [True]


@pytest.mark.long
async def test_replicated_state_is_available_when_join_returns(world):
    """If state arrived just after the join, a default could overwrite a real value."""
    a = await world.start("a")
    b = await world.start("b")
    await b.join([seed_of("a")])
    a.shared.set("config", b"true")
    for number in range(300):
        a.state.set(f"key {number}", b"x" * 500)
    with trio.fail_after(10.0), b.state.changes("key ") as changes:
        arrived = set()
        while len(arrived) < 300:
            arrived.add((await anext(changes)).key)
    c = await world.start("c")
    await c.join([seed_of("b")])
    assert c.shared.get("config") == b"true"
    assert c.state.get("key 299", "a") == b"x" * 500


@pytest.mark.long
async def test_a_hanging_seed_is_abandoned_soon_after_another_seed_is_joined(world):
    """One unreachable host must not delay every start by ten seconds."""
    a = await world.start("a")
    await world.start("b")
    await world.start("c")
    world.network.partition("10.0.0.1", "10.0.0.2")
    start = trio.current_time()
    slow, good = await a.join([seed_of("b"), seed_of("c")])
    assert trio.current_time() - start < OTHER_SEEDS_SECONDS + 0.1
    assert good.joined
    assert str(slow.error) == f"{seed_of('b')}: did not respond in time; another seed was joined"
    assert a.statistics().streams == 0


@pytest.mark.long
async def test_joining_oneself_does_not_shorten_the_timeout_for_other_seeds(world):
    a = await world.start("a")
    await world.start("b")
    world.network.partition("10.0.0.1", "10.0.0.2")
    start = trio.current_time()
    await a.join([seed_of("a"), seed_of("b")])
    assert trio.current_time() - start == pytest.approx(10.0, abs=0.01)


@pytest.mark.long
async def test_leaving_during_a_join_still_returns_the_successful_seed(world):
    """The join must not raise because the member has left, and so hide the successful seed."""
    a = await world.start("a")
    await world.start("b")
    await world.start("c")
    world.network.partition("10.0.0.1", "10.0.0.2")
    results = []

    async def join():
        results.extend(await a.join([seed_of("b"), seed_of("c")]))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(join)
        await soon(a.wait_member, "c")
        await a.leave()
    assert [result.joined for result in results] == [False, True]


async def test_a_pause_before_the_first_dial_does_not_crash_a_join(world, monkeypatch):
    a = await world.start("a")
    clock = trio.lowlevel.current_clock()

    def read_time_and_pause():
        now = clock.current_time()
        clock.jump(a.config.stream_timeout)
        return now

    monkeypatch.setattr(trio, "current_time", read_time_and_pause)
    with pytest.raises(JoinError, match=seed_of("b")):
        await a.join([seed_of("b")])
