"""On a side with fewer than half of the hosts, only a writer with a store confirms."""

import re
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.scripted_cluster import ScriptedCluster
from trio_gossip import UnconfirmedError, open_member

SMALL = "reaches under half of the hosts, and has no store"
NOTICED = 20
"""Seconds after which both sides have noticed a split."""


def write_shared(member):
    member.shared.set("k", b"v")


def write_expiring(member):
    member.expiring("keys", ttl=3600).set("k", b"v")


async def try_confirm(member, write=write_shared, **options):
    """Write a key, and return this member's own gap, or None if the write is confirmed."""
    write(member)
    try:
        await member.confirm(**options)
    except UnconfirmedError as error:
        return error.missing[member.local.name]
    return None


def split(network, small, large):
    return network.partition(list(small), list(large))


@asynccontextmanager
async def hosts(network, names, **options):
    """Run a program without jobs on each host, and yield a function that finds its member."""

    async def program(name):
        async with open_member(name, join=list(names), **options):
            await trio.sleep_forever()

    async with network.programs(program, *names):
        await trio.sleep(12)  # every host has its vote
        yield network.cluster_of


@pytest.mark.long
async def test_only_the_small_side_raises_until_the_split_heals(gossip_network):
    async with hosts(gossip_network, "abcde") as member:
        with split(gossip_network, "de", "abc"):
            assert SMALL in await try_confirm(member("d"))
            assert SMALL in await try_confirm(member("e"), write_expiring)
            assert await try_confirm(member("a")) is None
        assert await try_confirm(member("d")) is None
        assert member("a").shared.get("k") == b"v"


@pytest.mark.long
async def test_a_call_without_new_writes_returns_on_the_small_side_and_the_count_falls_quiet(
    gossip_network,
):
    def count_messages():
        return [member(name).statistics().engine.counters["job_message"] for name in "de"]

    async with hosts(gossip_network, "abcde") as member:
        assert await try_confirm(member("d")) is None
        with split(gossip_network, "de", "abc"):
            await trio.sleep(NOTICED)
            await member("d").confirm(timeout=1)
            assert SMALL in await try_confirm(member("d"), timeout=1)

        await trio.sleep(30)
        before = count_messages()
        await trio.sleep(30)
        assert count_messages() == before
        assert not driver_of(member("d")).features.jobs.board.is_used


@pytest.mark.long
async def test_a_waiting_call_returns_when_jobs_would_resume(gossip_network):
    async with hosts(gossip_network, "abcde", job_patience=4) as member:
        with split(gossip_network, "de", "abc"):
            began = trio.current_time()
            assert await try_confirm(member("d"), timeout=100) is None
            assert 40 < trio.current_time() - began < 50


@pytest.mark.long
@pytest.mark.parametrize(("first", "second"), [("a", "b"), ("ac", "bd")])
async def test_both_sides_of_a_tie_confirm(gossip_network, first, second):
    async with hosts(gossip_network, first + second) as member:
        with split(gossip_network, first, second):
            await trio.sleep(NOTICED + 10)
            assert [await try_confirm(member(name)) for name in "ab"] == [None, None]


@pytest.mark.long
async def test_a_writer_with_a_store_confirms_on_the_small_side(gossip_network):
    async with hosts(gossip_network, "abcde", store="/data/gossip.db") as member:
        with split(gossip_network, "de", "abc"):
            await trio.sleep(NOTICED)
            for write in (write_shared, write_expiring):
                assert await try_confirm(member("d"), write, timeout=1) is None


@pytest.mark.long
@pytest.mark.parametrize(
    ("small", "large", "write"),
    [("de", "abc", write_shared), ("c", "ab", write_expiring)],
    ids=["declared failed", "still listed"],
)
async def test_the_command_in_the_error_ends_the_wait(gossip_network, small, large, write):
    async with hosts(gossip_network, large + small) as member:
        with split(gossip_network, small, large):
            writer = member(small[0])
            advice = await try_confirm(writer, write)
            names = re.search("trio-gossip forget (.*)", advice)[1].split()
            assert names == list(large)
            for name in names:
                await writer.forget(name)
            for name in small:
                assert await try_confirm(member(name), write, timeout=1) is None


@pytest.mark.long
async def test_a_forgotten_member_that_responds_again_is_awaited_again(gossip_network):
    async with hosts(gossip_network, "abc") as member:
        with split(gossip_network, "c", "ab"):
            await trio.sleep(NOTICED)
            for name in "ab":
                await member("c").forget(name)
        await gossip_network.wait_agreed()
        await member("c").wait_ready()
        with gossip_network.cut("c", "a"):
            write_shared(member("c"))
            with pytest.raises(UnconfirmedError) as caught:
                await member("c").confirm(timeout=1)
        assert list(caught.value.missing) == ["a"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("write", "delay"),
    [(write_shared, 4), (write_expiring, NOTICED)],
    ids=["before the verdicts", "later"],
)
async def test_a_pod_that_starts_on_the_small_side_confirms_nothing(gossip_network, write, delay):
    outcome, outcomes = trio.open_memory_channel(1)

    async def newcomer(name):
        async with open_member(name, join=["e"]) as member:
            await outcome.send(await try_confirm(member, write))
            await trio.sleep_forever()

    gossip_network.add_host("z")
    async with hosts(gossip_network, "abcdef"):
        with split(gossip_network, "efz", "abcd"):
            await trio.sleep(delay)
            async with gossip_network.programs(newcomer, "z"):
                assert SMALL in await outcomes.receive()


@pytest.mark.long
async def test_killed_pods_do_not_stop_the_first_confirm_of_the_survivors(gossip_network):
    async with hosts(gossip_network, "abcdefgh") as member, AsyncExitStack() as stack:
        for name in "cdefgh":
            await gossip_network.crash(name)
        await trio.sleep(1)
        for name in "cdefgh":  # their addresses vanish
            stack.enter_context(gossip_network.isolate(name))
        await trio.sleep(NOTICED)
        assert await try_confirm(member("a"), timeout=1) is None


@pytest.mark.long
async def test_a_once_only_job_that_may_run_on_the_small_side_succeeds(gossip_network):
    async def migrate():
        write_shared(member("d"))

    async with hosts(gossip_network, "abcde") as member:
        with split(gossip_network, "de", "abc"):
            await trio.sleep(NOTICED)
            with trio.fail_after(2):
                await member("d").run_once("migration", migrate, majority_of=1)
            assert member("e").shared.get("k") == b"v"
            assert SMALL in await try_confirm(member("d"), timeout=1)


@pytest.mark.long
async def test_a_healthy_cluster_sends_nothing_for_the_count(gossip_network):
    async with hosts(gossip_network, "abc") as member:
        assert await try_confirm(member("a")) is None
        await gossip_network.terminate("c")
        await gossip_network.restart("c")
        assert await try_confirm(member("c")) is None
        await trio.sleep(30)
        for name in "abc":
            assert "job_message" not in member(name).statistics().engine.counters


async def test_one_change_among_many_members_needs_no_pass_over_them(
    nursery, autojump_clock, monkeypatch
):
    me = await ScriptedCluster.start(nursery)
    passes = []
    board = me.features.jobs.board
    set_members = board.set_members
    monkeypatch.setattr(board, "set_members", lambda *a, **k: passes.append(set_members(*a, **k)))
    peers = [me.add(f"peer-{number}") for number in range(40)]
    peers[0].announce(tags={"role": "db"})
    peers[1].leave()
    peers[2].suspect()
    peers[2].fail()
    await trio.sleep(0.01)
    assert not passes
    assert len(board.tables.peers) == 38

    for peer in peers[3:30]:
        peer.fail()
    assert "trio-gossip forget peer-10 " in me.features.jobs.describe_minority()
