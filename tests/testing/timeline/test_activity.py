"""What the kit records for a timeline."""

import pytest
import trio

from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import CallTimeoutError, open_member
from trio_gossip.testing.kit.activity import Track
from trio_gossip.testing.lines import Arrow


def bars(network, track):
    """Return the places and the label of each bar, and the texts of the rows at its ends."""
    return [
        (
            bar.places and " ".join(sorted(bar.places)),
            bar.label,
            bar.last and bar.last.sentence,
        )
        for bar in network.trace.activity.bars
        if bar.track is track
    ]


async def test_a_partition_is_drawn_on_the_smaller_side_until_it_ends(gossip_network):
    async with gossip_network.clusters("a", "b", "c"):
        gossip_network.partition({"a", "b"}, {"c"}).end()
        gossip_network.cut("a", "b")
        gossip_network.slow(0.1)
        gossip_network.heal()
        gossip_network.isolate("b")
    assert bars(gossip_network, Track.CUT) == [
        ("c", "partition a b | c", "end of partition a b | c"),
        ("a b", "cut a -> b", "heal"),
        ("b", "isolate b", None),
    ]
    assert bars(gossip_network, Track.IMPAIRED) == [(None, "slow latency=0.1", None)]


async def test_a_wrong_clock_and_a_locked_store_are_bars(gossip_network):
    async with gossip_network.clusters("a"):
        for ahead in (5, -5, 0):
            gossip_network.set_clock("a", ahead)
        gossip_network.lock_store("a").end()
    assert bars(gossip_network, Track.IMPAIRED) == [
        ("a", "clock +5 s", "clock -5 s ahead"),
        ("a", "clock -5 s", "clock 0 s ahead"),
        ("a", "lock_store", "end of lock_store a"),
    ]


async def test_a_crash_ends_a_pause_and_a_job_and_lasts_until_the_restart(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.add_singleton("mail", trio.sleep_forever)
        await gossip_network.run_for(6)
        gossip_network.pause("a").end()
        gossip_network.pause("a")
        await gossip_network.crash("a")
        await gossip_network.restart("a")
        assert bars(gossip_network, Track.FROZEN) == [
            ("a", "pause", "resume"),
            ("a", "pause", "crash"),
        ]
        assert bars(gossip_network, Track.JOB) == [("a", "'mail'", "crash")]
        assert bars(gossip_network, Track.STOPPED) == [("a", "crash", "restart")]
        assert bars(gossip_network, Track.RUNNING) == [("a", "a", "crash"), ("a", "a", None)]


async def test_two_equal_sides_are_both_marked(gossip_network):
    async with gossip_network.clusters("a", "b", "c"):
        gossip_network.partition("a", "b")
    assert bars(gossip_network, Track.CUT) == [("a b", "partition a | b", None)]


async def test_the_bars_of_a_quiet_program_last_until_the_end_of_its_block(gossip_network):
    async def main(name):
        async with open_member(name):
            await trio.sleep_forever()

    async with gossip_network.programs(main, "a"):
        gossip_network.pause("a")
        await gossip_network.run_for(60)
    running, paused = gossip_network.trace.activity.bars
    assert running.last.time == paused.last.time >= 60


async def test_a_run_ends_with_its_line(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        await a.run_once("migrate", trio.sleep, 1)
    assert bars(gossip_network, Track.JOB) == [("a", "'migrate'", "finishes 'migrate'")]


@on_asyncio
async def test_a_hang_is_a_bar(network):
    async with network.clusters("a"):
        network.hang("a").end()
    assert bars(network, Track.FROZEN) == [("a", "hang", "end of hang")]


async def test_a_call_and_its_end_are_arrows(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers("echo")
        async def echo(question):
            return question.payload

        await a.ask("b", "echo", b"", timeout=1)
        with gossip_network.pause("b"), pytest.raises(CallTimeoutError):
            await a.ask("b", "echo", b"", timeout=0.1)
    arrows = [row.arrow for row in gossip_network.trace.story() if row.arrow]
    call = Arrow("a", "b")
    assert arrows == [call, Arrow("b", "a"), call, Arrow("b", "a", has_failed=True)]
