"""Each way in which a call ends is counted once under its name, on both sides."""

import asyncio
from contextlib import suppress

import pytest
import trio
from prometheus_client import generate_latest

from tests.api.scraping import registered, samples
from trio_gossip import (
    AnswerError,
    Call,
    CallTimeoutError,
    Cluster,
    GossipError,
    open_member,
    start_member,
)
from trio_gossip.services._rpc.tally import NAMES_MAX


def counted(cluster):
    found = samples(generate_latest(registered(cluster)).decode())
    return {key[1:]: count for key, count in found.items() if key[0] == "calls_total" and count}


def outcomes(cluster, side):
    is_on_trio = type(cluster) is Cluster
    calls = cluster._call_totals() if is_on_trio else cluster._read_full_status().calls
    return {
        (totals.name, outcome): count
        for totals in calls
        for outcome, count in totals.outcomes.items()
        if count and totals.side == side
    }


class SoldOutError(Exception):
    pass


BUY = Call("buy", int, int, errors=[SoldOutError])


@pytest.mark.long
async def test_errors_declared_errors_and_invalid_requests(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers(BUY)
        async def buy(number):
            if number < 0:
                raise SoldOutError
            return 1 // number

        for number in (1, 0, -1):
            with suppress(AnswerError, SoldOutError):
                await a.ask("b", BUY, number)
        with pytest.raises(AnswerError):
            await a.ask("b", "buy", b"[]")
        expected = {("buy", "answered"): 2, ("buy", "raised"): 1, ("buy", "invalid"): 1}
        assert outcomes(a, "made") == outcomes(b, "served") == expected
        for cluster in (a, b):
            assert [each.last_error for each in cluster._call_figures()] == ["ZeroDivisionError"]
        assert sorted(counted(a).values()) == [1, 1, 2]


@pytest.mark.long
async def test_timeouts_refusals_and_losses(gossip_network, nursery):
    async def lose():
        with suppress(GossipError):
            await a.ask("b", "hang")

    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers("hang", limit=1)
        async def hang(_):
            await trio.sleep_forever()

        with pytest.raises(CallTimeoutError):
            await a.ask("b", "hang", timeout=2)
        await gossip_network.run_for(1)
        nursery.start_soon(lose)
        await gossip_network.run_for(1)
        await lose()
        assert outcomes(b, "served") == {("hang", "withdrawn"): 1, ("hang", "busy"): 1}
        assert b._call_totals()[0].durations.total == pytest.approx(2, abs=0.1)
        gossip_network.partition(["a"], ["b"])
        await gossip_network.run_for(120)
        assert outcomes(a, "made") == {("hang", it): 1 for it in ("timed_out", "refused", "lost")}


async def test_calls_that_find_no_member(gossip_network):
    async with gossip_network.cluster("a") as a:
        for call in (
            a.ask("nobody", "work"),
            a.ask("nobody", "\ud800"),
            a.ask_any("role=none", "work"),
            a.ask_any("role=none", "work", wait=True, timeout=1),
        ):
            with pytest.raises(GossipError):
                await call
        assert outcomes(a, "made") == {("work", it): 1 for it in ("lost", "refused", "timed_out")}


@pytest.mark.long
async def test_unknown_handlers_and_built_in_calls_use_up_no_names(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        await a.forget("c")
        assert a._call_totals() == []
        for number in range(NAMES_MAX + 1):
            with pytest.raises(GossipError):
                await a.ask("b", f"unknown {number}")
        assert b._call_totals() == []


@pytest.mark.long
async def test_a_stream_is_open_on_both_sides_until_it_times_out(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers("follow")
        async def follow(_):
            yield b"first"
            await trio.sleep_forever()

        def open_streams():
            return [each.open_streams for cluster in (a, b) for each in cluster._call_totals()]

        async with a.stream("b", "follow", timeout=5) as items:
            await anext(items)
            assert open_streams() == [1, 1]
            with pytest.raises(CallTimeoutError):
                await anext(items)
        await gossip_network.run_for(1)
        assert open_streams() == [0, 0]
        assert outcomes(a, "made") == {("follow", "timed_out"): 1}


@pytest.mark.long
async def test_serf_queries(gossip_network):
    async with gossip_network.clusters("a", "b", wire="serf") as (a, b):

        @b.answers("parse")
        async def parse(question):
            int(question.payload)

        await a.ask("b", "parse", b"1")
        with pytest.raises(GossipError):
            await a.ask("b", "parse", b"x")
        assert outcomes(a, "made") == {("parse", "answered"): 1, ("parse", "lost"): 1}
        assert outcomes(b, "served") == {("parse", "answered"): 1, ("parse", "raised"): 1}


@pytest.mark.long
@pytest.mark.sockets
def test_threads():
    with start_member("a", "127.0.0.1:0") as a:
        a.answers_json("divide")(lambda number: 1 / number)
        a.ask_json("a", "divide", 1)
        with pytest.raises(AnswerError):
            a.ask_json("a", "divide", 0)
        expected = {("divide", "answered"): 1, ("divide", "raised"): 1}
        assert outcomes(a, "made") == outcomes(a, "served") == expected
        assert len(counted(a)) == 4


@pytest.mark.long
@pytest.mark.sockets
def test_asyncio():
    async def main():
        async with open_member("a", "127.0.0.1:0") as a:

            @a.answers_json("sleep")
            async def sleep(seconds):
                await asyncio.sleep(seconds)

            await a.ask_json("a", "sleep", 0)
            with pytest.raises(CallTimeoutError):
                await a.ask_json("a", "sleep", 3600, timeout=0.01)
            assert outcomes(a, "made") == {("sleep", "answered"): 1, ("sleep", "timed_out"): 1}
            assert outcomes(a, "served")["sleep", "answered"] == 1

    asyncio.run(main())
