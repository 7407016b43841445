"""Work on a backlog lets the program's loop turn, and loses no item by that.

The members run in the kit. The slices get a made-up real clock, which only the work advances.
"""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, suppress

import anyio
import pytest

from tests.clocks import START
from trio_gossip import BlockingCluster, CallTimeoutError, open_member, start_member
from trio_gossip._api import stream_reader
from trio_gossip._api.blocking import backends, topics
from trio_gossip._runtime.replicas import program
from trio_gossip._runtime.topics import messages
from trio_gossip._util import time_slice
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

ITEMS = [b"%02d" % number for number in range(40)]
ITEM_SECONDS = 0.01
STREAK_MAX = 12
"""The items of two slices. Trio shuffles its tasks, so one can run twice before another."""

on_both_loops = pytest.mark.parametrize("kind", [GossipNetwork, AsyncioNetwork])


class Work:
    """The program's work on the items, and the turn of the loop in which each was done."""

    def __init__(self):
        self.now = START
        self.item_seconds = ITEM_SECONDS
        self.done = []
        self.per_turn = Counter()
        self._turn = 0

    def __call__(self, item):
        self.now += self.item_seconds
        self.done.append(item)
        self.per_turn[self._turn] += 1
        time_slice._call_soon(self._on_turn)

    def _on_turn(self):
        self._turn += 1


@pytest.fixture
def work(monkeypatch):
    work = Work()
    for module in (time_slice, program, stream_reader, backends, topics, messages):
        monkeypatch.setattr(module, "monotonic", lambda: work.now)
    return work


@pytest.fixture
def real_time(monkeypatch):
    monkeypatch.setattr(time_slice, "is_time_virtual", lambda: False)


def play(kind, scene):
    network = kind(0)

    async def main():
        async with network.clusters("a", "b") as (a, b):
            await scene(a, b)

    network.run(main)


# Each source yields a function that returns the next item of a full backlog.


@asynccontextmanager
async def backlog(iterator, write, field):
    async def read():
        return getattr(await anext(iterator), field)

    with iterator:
        await anyio.sleep(1)
        for item in ITEMS:
            write(item)
            await anyio.sleep(0.01)
        yield read


def topic(a, b):
    return backlog(a.subscribe("t"), lambda item: b.publish("t", item), "payload")


def events(a, b):
    return backlog(a.events(), lambda item: b.send("a", item), "payload")


def shared_keys(a, b):
    return backlog(a.shared.changes(), lambda item: a.shared.set(item.decode(), item), "value")


def expiring_keys(a, b):
    keys = a.expiring("m", ttl=600)
    return backlog(keys.changes(), lambda item: keys.set(item.decode(), item), "value")


@asynccontextmanager
async def stream(a, b, produce=lambda _: None):
    @b.answers("items")
    async def _(question):
        for item in ITEMS:
            produce(item)
            yield item

    async with a.stream("b", "items") as items:
        await anyio.sleep(1)
        yield items.__anext__


SHAREABLE = [topic, events, shared_keys, expiring_keys]
SOURCES = [*SHAREABLE, stream]


def reading(source, work):
    async def scene(a, b):
        async with source(a, b) as read:
            for _ in ITEMS:
                work(await read())

    return scene


def merging(work):
    async def scene(a, b):
        await a.replicate("r", snapshot=bytes, merge=work)
        replica = await b.replicate("r", snapshot=bytes, merge=len)
        await anyio.sleep(1)
        for item in ITEMS:
            replica.publish(item)
        await anyio.sleep(1)

    return scene


@pytest.mark.long
@on_both_loops
@pytest.mark.parametrize("source", SOURCES)
def test_reading_a_backlog_lets_the_loop_turn(kind, source, work, real_time):
    play(kind, reading(source, work))
    assert work.done == ITEMS
    assert max(work.per_turn.values()) <= STREAK_MAX


@pytest.mark.long
@on_both_loops
def test_merging_a_backlog_of_deltas_lets_the_loop_turn(kind, work, real_time):
    play(kind, merging(work))
    assert work.done == ITEMS
    assert max(work.per_turn.values()) <= STREAK_MAX


def test_a_generator_that_computes_lets_an_asyncio_loop_turn(work, real_time):
    async def scene(a, b):
        async with stream(a, b, work) as read:
            assert [await read() for _ in ITEMS] == ITEMS

    play(AsyncioNetwork, scene)
    assert max(work.per_turn.values()) <= STREAK_MAX


@pytest.mark.long
@on_both_loops
@pytest.mark.parametrize("source", [topic, stream, None], ids=["topic", "stream", "replica"])
def test_in_virtual_time_slow_work_adds_no_checkpoint(kind, source, work):
    play(kind, reading(source, work) if source else merging(work))
    assert max(work.per_turn.values()) >= len(ITEMS) - 1


@pytest.mark.long
@on_both_loops
@pytest.mark.parametrize("source", SOURCES)
def test_a_reader_that_is_cancelled_when_the_loop_turns_loses_no_item(
    kind, source, work, real_time
):
    async def scene(a, b):
        cancellations = 0
        async with source(a, b) as read:
            while len(work.done) < len(ITEMS):
                work(await read())
                with anyio.CancelScope() as scope:
                    time_slice._call_soon(scope.cancel)
                    while len(work.done) < len(ITEMS):
                        work(await read())
                if scope.cancelled_caught:
                    cancellations += 1
        assert cancellations > 1

    play(kind, scene)
    assert work.done == ITEMS


@pytest.mark.long
@on_both_loops
@pytest.mark.parametrize("source", SHAREABLE)
def test_two_readers_of_a_backlog_get_each_item_once_and_in_order(kind, source, work, real_time):
    readers = set()

    async def read_all(name, read):
        with anyio.move_on_after(1):
            while True:
                work(await read())
                readers.add(name)

    async def scene(a, b):
        async with source(a, b) as read, anyio.create_task_group() as tasks:
            work(await read())
            tasks.start_soon(read_all, "first", read)
            tasks.start_soon(read_all, "second", read)

    play(kind, scene)
    assert work.done == ITEMS
    assert readers == {"first", "second"}


@pytest.mark.long
def test_a_reader_that_lets_the_loop_turn_by_itself_gets_no_further_checkpoint(work, real_time):
    async def scene(a, b):
        async with topic(a, b) as read:
            for _ in ITEMS:
                await asyncio.sleep(1)
                with suppress(TimeoutError):
                    async with asyncio.timeout(0):
                        work(await read())

    work.item_seconds = 1
    play(AsyncioNetwork, scene)
    assert work.done == ITEMS


# -- calls that are withdrawn, and a loop that is late ------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize(("name", "runs"), [("work", 1), ("trio-gossip work", 2)])
def test_on_trio_a_call_that_arrives_with_its_withdrawal_starts_only_if_it_is_built_in(name, runs):
    network = GossipNetwork(0)
    begun = []

    async def handler(question):
        begun.append(question.payload)

    async def main():
        async with network.clusters("a", "b") as (a, b):
            b.answers(name, limit=1)(handler)
            await a.ask("b", name)  # connect
            begun.clear()
            with network.cut("a", "b"):  # it holds both frames, and then delivers them together
                with anyio.move_on_after(0.2):
                    await a.ask("b", name, b"withdrawn")
                await anyio.sleep(0.2)
            await anyio.sleep(1)
            await a.ask("b", name, b"the slot is free")

    network.run(main)
    assert len(begun) == runs


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "counted"), [(0.9, 0), (4.5, 2)])
def test_a_late_asyncio_loop_is_counted_and_logged_once_but_is_no_trouble(seconds, counted, caplog):
    network = AsyncioNetwork(0)

    async def main():
        async with network.cluster("a") as a:
            for _ in range(2):
                with network.hang("a"):
                    await network.run_for(seconds)
                    assert a.trouble() is None
                await network.run_for(1)
            assert a.statistics().engine.counters.get("loop_unresponsive", 0) == counted

    network.run(main)
    assert caplog.text.count("the program's event loop is late") == min(1, counted)


@pytest.mark.long
@pytest.mark.sockets
def test_a_call_that_is_withdrawn_while_an_asyncio_loop_is_busy_does_not_start():
    begun = []

    async def handler(question):
        begun.append(question.payload)

    async def main():
        async with open_member("server", "127.0.0.1:0") as server:
            server.answers("work")(handler)
            BlockingCluster.view_of(server).answers("thread")(lambda _: b"")
            seed = str(server.local.address)
            with start_member("caller", "127.0.0.1:0", join=[seed]) as caller:
                # These calls block the server's loop.
                caller.ask("server", "thread")
                with pytest.raises(CallTimeoutError):
                    caller.ask("server", "work", b"withdrawn", timeout=0.05)
                caller.ask("server", "thread")  # it follows the withdrawal on the connection
                await server.ask("server", "work", b"wanted")

    asyncio.run(main())
    assert begun == [b"wanted"]
