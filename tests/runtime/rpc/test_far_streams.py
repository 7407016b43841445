"""Streaming calls over distant and slow lines: speed, memory, and the delay of other calls."""

import random
from contextlib import asynccontextmanager

import pytest
import trio

from tests.drivers import driver_of
from tests.slow_lines import slow_lines
from trio_gossip.services._rpc import window
from trio_gossip.services._rpc.window import STREAM_WINDOW_BYTES, WINDOW_BYTES_MAX

pytestmark = pytest.mark.long

ITEM_BYTES = 16_000


class Pair:
    """A reader's member, and a member whose handler yields numbered items as fast as it may."""

    def __init__(self, reader, server):
        self.reader = reader
        self.server = server
        self.budget = driver_of(reader).features.rpc_server.window_budget
        self.unread_bytes = 0
        server.answers("items")(self._items)
        server.answers("bytes")(self._bytes)

    async def _items(self, question):
        count, size = map(int, question.payload.split())
        for number in range(count):
            self.unread_bytes += size
            yield number.to_bytes(4).ljust(size)

    async def _bytes(self, question):
        return bytes(int(question.payload))

    def stream(self, count=10**6, size=ITEM_BYTES):
        return self.reader.stream("b", "items", b"%d %d" % (count, size), timeout=600)

    async def read(self, items, count, pause=0):
        for _ in range(count):
            item = await anext(items)
            self.unread_bytes -= len(item)
            await trio.sleep(pause)

    async def read_all(self, count, size=ITEM_BYTES):
        async with self.stream(count, size) as items:
            assert [int.from_bytes(item[:4]) async for item in items] == list(range(count))


@pytest.fixture
def open_pair(gossip_network, monkeypatch):
    @asynccontextmanager
    async def open_pair(round_trip=0.15, mbit=100, **settings):
        slow_lines(monkeypatch, mbit=mbit, **settings)
        gossip_network.set_faults(latency=round_trip / 2)
        async with gossip_network.clusters("a", "b") as members:
            pair = Pair(*members)
            yield pair
            assert pair.budget.free == window.BUDGET_BYTES_MAX

    return open_pair


@pytest.mark.parametrize("size", [ITEM_BYTES, 10**6, 10**7])
async def test_a_stream_fills_a_far_link_right_after_the_join(open_pair, size):
    async with open_pair() as pair:
        with trio.fail_after(3):
            await pair.read_all(10**7 // size, size)


@pytest.mark.parametrize(
    ("round_trip", "count", "pause", "window_bytes"),
    [
        pytest.param(0.004, 200, 0, STREAM_WINDOW_BYTES, id="near"),
        pytest.param(0.15, 40, 0.1, STREAM_WINDOW_BYTES, id="slow"),
        pytest.param(0.15, 900, 0, WINDOW_BYTES_MAX, id="far and fast"),
    ],
)
async def test_a_reader_that_stops_pauses_its_handler(
    open_pair, round_trip, count, pause, window_bytes
):
    async with open_pair(round_trip) as pair, pair.stream() as items:
        await pair.read(items, count, pause)
        await trio.sleep(2)
        assert window.BUDGET_BYTES_MAX - pair.budget.free == window_bytes - STREAM_WINDOW_BYTES
        batch_bytes = STREAM_WINDOW_BYTES + 2 * ITEM_BYTES
        assert pair.unread_bytes <= window_bytes + batch_bytes


@pytest.mark.parametrize("size", [100_000, 300_000, 10**6])
async def test_waiting_for_a_long_item_does_not_make_a_slow_reader_fast(open_pair, size):
    async with open_pair() as pair, pair.stream(size=size) as items:
        for _ in range(8):
            await pair.read(items, 1, pause=1)
            assert pair.unread_bytes <= size + 2 * STREAM_WINDOW_BYTES


async def test_a_reader_that_slows_down_returns_the_memory(open_pair):
    async with open_pair() as pair, pair.stream() as items:
        await pair.read(items, 60)
        assert pair.budget.free < window.BUDGET_BYTES_MAX
        await pair.read(items, 150, pause=0.2)
        assert pair.budget.free == window.BUDGET_BYTES_MAX


async def test_a_stream_goes_on_when_another_holds_the_whole_budget(open_pair, monkeypatch):
    monkeypatch.setattr(window, "BUDGET_BYTES_MAX", 100_000)
    async with open_pair() as pair, pair.stream(100) as items:
        await pair.read(items, 50)
        await pair.read_all(50)
        assert pair.budget.free == 0
        assert pair.reader.statistics().engine.counters["ask_window_full"]
        assert len([item async for item in items]) == 50
        assert pair.budget.free == 100_000


async def test_a_stream_delays_small_calls_no_more_than_a_large_call(open_pair):
    async def time_call(durations):
        began = trio.current_time()
        await pair.reader.ask("b", "bytes", b"1")
        durations.append(trio.current_time() - began)

    async def longest_call_during(transfer, *args):
        durations = []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(transfer, *args)
            # Calls that follow each other would fall into step with the chunks, and miss the worst.
            for _ in range(60):
                nursery.start_soon(time_call, durations)
                await trio.sleep(0.04)
        return max(durations)

    async with open_pair(mbit=20, buffer_bytes=2**18) as pair:
        await pair.reader.ask("b", "bytes", b"1")
        beside_call = await longest_call_during(pair.reader.ask, "b", "bytes", b"4000000")
        assert await longest_call_during(pair.read_all, 250) <= beside_call


@pytest.mark.history(6, quick=1)
async def test_streams_stay_whole_while_others_are_abandoned(open_pair, gossip_seed):
    async def read_for(seconds, size):
        with trio.move_on_after(seconds):
            await pair.read_all(1_500_000 // size, size)

    rng = random.Random(gossip_seed)
    line = {"mbit": rng.choice((5, 100)), "buffer_bytes": rng.choice((2**16, 2**22))}
    async with open_pair(rng.uniform(0.02, 0.2), **line) as pair, trio.open_nursery() as nursery:
        for _ in range(5):
            seconds = rng.choice((rng.uniform(0, 2), 1000))
            nursery.start_soon(read_for, seconds, rng.choice((900, ITEM_BYTES, 500_000)))
            await trio.sleep(rng.random())
