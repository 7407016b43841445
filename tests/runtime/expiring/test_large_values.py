"""Expiring values of up to 1 MiB, alone and in bursts."""

import pytest
import trio

from trio_gossip import LocalProtocolError, SharedValue
from trio_gossip._runtime.store.table import Backlog

LARGEST = bytes(1024 * 1024)
SMALL = bytes(64 * 1024)

SLOW_LINK = 0.1
"""A latency at which a stream of the kit, with its window of 64 KiB, moves 640 KiB a second."""


def keys(member):
    return member.expiring("keys", ttl=3600)


def burst(member, count):
    for number in range(count):
        keys(member).set(f"{member.local.name}/{number}", LARGEST)


@pytest.mark.long
async def test_the_largest_value_reaches_a_peer_a_newcomer_and_the_store(gossip_network):
    typed = SharedValue("typed", str)
    text = "x" * (len(LARGEST) - len('""'))
    async with gossip_network.clusters("a", "b") as (a, b):
        keys(a).set("almost a batch", SMALL)
        keys(a).set("k" * 256, LARGEST)
        keys(a).set(typed, text)
        with pytest.raises(LocalProtocolError, match="over the limit of 1048576 bytes"):
            keys(a).set(typed, text + "x")
        with pytest.raises(LocalProtocolError, match="over the limit of 65536 bytes"):
            a.shared.set("k", SMALL + b"x")
        assert await keys(a).flush() == ()
        assert keys(b).get(typed) == text
        async with gossip_network.cluster("c", join=a, store="file") as c:
            assert keys(c).items() == keys(a).items()
            await c.leave()
    async with gossip_network.cluster("c", store="file") as c:
        assert (keys(c).get("k" * 256), keys(c).get(typed)) == (LARGEST, text)


@pytest.mark.parametrize("count", [5, pytest.param(20, marks=pytest.mark.long)])
async def test_a_flush_waits_for_a_peer_that_receives_a_burst_slowly(gossip_network, count):
    """The larger burst is more than a connection may queue."""
    async with gossip_network.clusters("a", "b", floor_stalled=5) as (a, b):
        keys(a).set("first", b"")
        await keys(a).flush()
        gossip_network.slow(SLOW_LINK)
        burst(a, count)
        assert await keys(a).flush() == ()
        assert len(keys(b).items("a/")) == count


@pytest.mark.long
async def test_a_flush_skips_a_peer_that_stops_receiving_a_burst(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, _, _):
        keys(a).set("first", b"")
        await keys(a).flush()
        gossip_network.slow(SLOW_LINK)
        burst(a, 2)
        await trio.sleep(2)
        with gossip_network.cut("a", "c"), trio.fail_after(30):
            assert await keys(a).flush() == ("c",)


@pytest.mark.long
async def test_a_flush_waits_for_a_peer_that_compares_with_another_writer_first(
    gossip_network, caplog
):
    async def flush(member):
        assert await keys(member).flush() == ()

    async with gossip_network.clusters("a", "b", "c", floor_stalled=5) as (a, b, c):
        keys(a).set("first", b"")
        await keys(a).flush()
        await trio.sleep(1)
        gossip_network.slow(SLOW_LINK)
        async with trio.open_nursery() as nursery:
            for writer in (a, b):
                burst(writer, 17)
                nursery.start_soon(flush, writer)
        assert len(keys(c).items()) == 35
        assert "flush skips" not in caplog.text


@pytest.mark.long
async def test_a_member_that_leaves_after_a_burst_hands_it_over(gossip_network, caplog):
    async with gossip_network.clusters("a", "b") as (a, b):
        keys(a).set("first", b"")
        await keys(a).flush()
        gossip_network.slow(SLOW_LINK)
        burst(a, 3)
        await a.leave()
        assert len(keys(b).items("a/")) == 3
        assert "may be lost" not in caplog.text


@pytest.mark.long
async def test_a_dropped_value_leaves_the_store_without_waiting_in_its_backlog(
    gossip_network, monkeypatch
):
    sizes = []
    remove = Backlog.remove

    def measure(backlog, table, key, record):
        sizes.append(len(record))
        remove(backlog, table, key, record)

    monkeypatch.setattr(Backlog, "remove", measure)
    async with gossip_network.cluster("a", store="file") as a:
        a.expiring("short", ttl=1).set("k", LARGEST)
        await trio.sleep(3 + a.config.state_clock_skew)
    async with gossip_network.cluster("a", store="file"):
        await trio.sleep(1)  # a row that was still in the file would be dropped again
    (size,) = sizes
    assert size < 100
