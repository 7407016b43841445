"""Streaming calls between members: crashes, drains, retries and limits."""

import random
from contextlib import AsyncExitStack
from itertools import count, islice

import pytest
import trio

from tests.drivers import driver_of
from tests.spans import record_spans
from tests.tiers import first_quick
from trio_gossip import (
    AnswerError,
    CallTimeoutError,
    GossipError,
    PeerUnreachableError,
)
from trio_gossip._runtime.rpc.client import IDLE_SECONDS

pytestmark = pytest.mark.long


def serve(member, total=None, pause=0.1):
    """Register a handler that counts. Return a list that says which of its runs are closed."""
    closed = []

    @member.answers("count")
    async def numbers(_):
        task, run = trio.lowlevel.current_task(), len(closed)
        closed.append(False)
        try:
            for number in islice(count(), total):
                await trio.sleep(pause)
                yield b"%d" % number
        finally:
            closed[run] = task is trio.lowlevel.current_task()

    return closed


async def read(items):
    """Check the order of the items. Return their number, and the error or None."""
    total = 0
    try:
        async for item in items:
            assert int(item) == total
            total += 1
    except GossipError as error:
        return total, error
    return total, None


@pytest.mark.history(1)
@pytest.mark.parametrize("before", first_quick(1, [0, 1]))
@pytest.mark.parametrize("method", ["any", "wait", "owner"])
async def test_a_stream_is_retried_only_before_its_first_item(
    gossip_network, gossip_seed, method, before
):
    async with gossip_network.clusters("a", "b", "c") as (a, *workers):
        runs = {each: serve(each, 3, pause=1) for each in workers}
        await gossip_network.run_for(3)
        stream, target = (a.stream_owner, "key") if method == "owner" else (a.stream_any, None)
        options = {"wait": True} if method == "wait" else {}
        async with stream(target, "count", again=True, **options) as items:
            await trio.sleep(before + random.Random(gossip_seed).uniform(0.1, 0.9))
            await gossip_network.crash(next(each for each in workers if runs[each]))
            total, error = await read(items)
        expected = (before, PeerUnreachableError, 1) if before else (3, type(None), 2)
        assert (total, type(error), sum(map(len, runs.values()))) == expected


@pytest.mark.history(2, quick=1)
@pytest.mark.parametrize("end", ["block", "timeout", "crash", "isolation"])
async def test_the_generator_is_closed_in_its_task(gossip_network, gossip_seed, end):
    seconds = random.Random(gossip_seed).uniform(0.05, 1)
    async with gossip_network.clusters("a", "b") as (a, b):
        closed = serve(b)
        async with a.stream("b", "count", timeout=2 if end == "timeout" else None) as items:
            await trio.sleep(seconds)
            assert closed == [False]
            if end == "crash":
                await gossip_network.crash(a)
            elif end == "isolation":
                gossip_network.isolate(a)
            if end != "block":
                _, error = await read(items)
                assert isinstance(error, CallTimeoutError if end == "timeout" else GossipError)
        await trio.sleep(60 if end == "isolation" else 1)
        assert closed == [True]


@pytest.mark.parametrize("total", [20, None])
@pytest.mark.parametrize(("caller", "how"), [(0, "leave"), (1, "leave"), (0, "terminate")])
async def test_a_drain_waits_for_a_stream_until_its_timeout(gossip_network, caller, how, total):
    async with gossip_network.clusters("a", "b") as members:
        closed = serve(b := members[1], total)
        async with members[caller].stream("b", "count") as items:
            await trio.sleep(0.5)
            await (b.leave() if how == "leave" else gossip_network.terminate(b))
            received, error = await read(items)
        if total:
            assert (received, error) == (total, None)
        else:
            assert received > 20
            assert "it is leaving" in str(error)
        assert closed == [True]


@pytest.mark.parametrize("names", ["a", "ab"])
async def test_a_quiet_stream_stays_open(gossip_network, names):
    seconds = 10 * IDLE_SECONDS
    async with gossip_network.clusters(*names) as members:
        serve(members[-1], 1, pause=seconds)
        async with members[0].stream(names[-1], "count") as items:
            await gossip_network.run_for(seconds)
            assert await read(items) == (1, None)


async def test_a_stream_is_one_call_and_one_span(gossip_network):
    with record_spans() as spans:
        async with gossip_network.cluster("a") as a:
            serve(a, 5)
            async with a.stream_any(None, "count") as items:
                assert await read(items) == (5, None)
            counters = a.statistics().engine.counters
    calls = {name: n for name, n in counters.items() if name.startswith("ask")}
    assert calls == {"ask_answered": 1, "asked_answered": 1}
    assert spans.paths() == ["client count > server count"]


async def test_a_handler_holds_a_thousand_streams(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b), AsyncExitStack() as stack:
        serve(b, 1, pause=5)
        streams = [await stack.enter_async_context(a.stream("b", "count")) for _ in range(1001)]
        results = [await read(each) for each in streams]
        assert results.count((1, None)) == 1000
        assert [error.reason for _, error in results if error] == ["busy"]


async def test_a_paused_generator_may_hold_a_nursery_and_a_deadline(gossip_network):
    async with gossip_network.cluster("a") as a:

        @a.answers("count")
        async def numbers(_):
            with trio.fail_after(2):
                async with trio.open_nursery():
                    for number in count():
                        yield b"%10000d" % number
                        await trio.lowlevel.checkpoint()

        async with a.stream("a", "count"):
            await trio.sleep(1)
        async with a.stream("a", "count") as items:
            await trio.sleep(3)
            total, error = await read(items)
        assert (total, type(error), error.remote_type) == (7, AnswerError, "TooSlowError")
        assert a.statistics().engine.counters["asked_paused"] == 2


@pytest.mark.parametrize("is_stream", [True, False])
async def test_a_handler_that_is_registered_late_is_checked_for_its_kind(gossip_network, is_stream):
    async with gossip_network.cluster("a") as a:
        with driver_of(a).features.rpc_server.starting():
            async with a.stream("a", "count") as items:
                await trio.sleep(1)
                serve(a, 2) if is_stream else a.answers("count")(trio.sleep)
                total, error = await read(items)
        assert (total, error and error.reason) == ((2, None) if is_stream else (0, "unsupported"))
