"""Serf queries keep to the member's rate, however many of them wait."""

from contextlib import suppress

import pytest
import trio

from trio_gossip import BroadcastRateError, CallTimeoutError, ClusterStoppedError
from trio_gossip._runtime.rpc.serf import EVENTS_BURST, EVENTS_PER_SECOND
from trio_gossip.services._serf import queries

pytestmark = pytest.mark.long

BURST = int(EVENTS_BURST)


@pytest.fixture
def sent(monkeypatch):
    """Return the time at which each query was sent, and its payload."""
    found = []
    write_query = queries.write_query

    def record(query):
        if query.time != 2**62:  # with that time, it is only being measured
            found.append((trio.current_time(), query.payload))
        return write_query(query)

    monkeypatch.setattr(queries, "write_query", record)
    return found


async def echo(question):
    return question.payload[:10]


def excess(times):
    """Return the largest number of queries and events by which the rate was exceeded."""
    times = sorted(times)
    allowed = (BURST + EVENTS_PER_SECOND * (at - times[0]) for at in times)
    return round(max(count - limit for count, limit in enumerate(allowed, 1)))


def start_calls(nursery, call, count):
    for number in range(count):
        nursery.start_soon(call, b"%d" % number)


@pytest.mark.parametrize("count", [BURST, 300])
async def test_queries_wait_only_above_the_burst_and_then_keep_the_rate(
    gossip_network, sent, count
):
    async def call(payload):
        assert await a.ask("a", "echo", payload) == payload

    async with gossip_network.cluster("a", wire="serf") as a:
        a.answers("echo", limit=count)(echo)
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            start_calls(nursery, call, count)
    times = [at - began for at, _ in sent]
    due = [max(0, number - BURST) / EVENTS_PER_SECOND for number in range(1, count + 1)]
    assert times == pytest.approx(due, abs=0.001)


async def test_events_and_waiting_queries_share_the_rate(gossip_network, sent):
    events = []
    async with gossip_network.cluster("a", wire="serf") as a:
        a.answers("echo", limit=300)(echo)
        async with trio.open_nursery() as nursery:
            start_calls(nursery, lambda payload: a.ask("a", "echo", payload), 300)
            for _ in range(200):
                await trio.sleep(1 / EVENTS_PER_SECOND)
                with suppress(BroadcastRateError):
                    a.broadcast(b"event")
                    events.append(trio.current_time())
    assert len(sent) == 300
    assert excess(events + [at for at, _ in sent]) == 0


async def test_each_part_of_a_split_query_counts(gossip_network, sent):
    names = [letter * 60 for letter in "bc"]

    async with (
        gossip_network.cluster("a", wire="serf") as a,
        gossip_network.clusters(*names, wire="serf") as workers,
    ):
        await a.join([workers[0].local.address])
        await gossip_network.wait_agreed()
        for worker in workers:
            worker.answers("echo")(echo)
        async with trio.open_nursery() as nursery:
            for number in range(100):  # fewer than a burst, which only their parts exceed
                payload = b"%780d" % number  # it leaves room for only one of the names
                for name in names:
                    nursery.start_soon(a.ask, name, "echo", payload)
                await trio.sleep(0.001)
    assert len(sent) == 200
    assert excess(at for at, _ in sent) <= 1  # the parts of one query leave together


async def test_a_call_that_times_out_in_the_queue_sends_nothing_and_delays_nobody(
    gossip_network, sent
):
    async def call(payload):
        with suppress(CallTimeoutError):
            await a.ask("a", "echo", payload, timeout=0.105)

    async with gossip_network.cluster("a", wire="serf") as a:
        a.answers("echo", limit=300)(echo)
        async with trio.open_nursery() as nursery:
            start_calls(nursery, call, 300)
        assert await a.ask("a", "echo", b"last", timeout=0.02) == b"last"
        await trio.sleep(5)
    assert len(sent) == BURST + 10 + 1


async def test_calls_in_the_queue_end_when_the_member_stops(gossip_network, sent):
    stopped = []

    async def call(payload):
        try:
            await a.ask("a", "echo", payload)
        except ClusterStoppedError:
            stopped.append(payload)

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery, gossip_network.cluster("a", wire="serf") as a:
            a.answers("echo", limit=300)(echo)
            start_calls(nursery, call, 300)
            await trio.sleep(0.105)
            await gossip_network.crash("a")
    assert len(stopped) == 300 - len(sent) > 0
