"""Large requests and responses wait for memory instead of failing. In virtual time."""

import tracemalloc

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip.services._rpc import caller

pytestmark = pytest.mark.long

TAG = "role=worker"
PAYLOAD_MAX = 200_000
LARGE = 100_000


@pytest.fixture
async def members(gossip_network):
    tags = {"role": "worker"}
    async with gossip_network.clusters(*"abc", message_bytes_max=PAYLOAD_MAX, tags=tags) as found:
        for each in found:
            each.update_tags({"name": each.local.name})
        await trio.sleep(1)
        yield found


async def gather(count, *calls):
    """Run each call ``count`` times concurrently, and return the lengths of the responses."""
    lengths = []

    async def run(call):
        lengths.append(len(await call()))

    with trio.fail_after(120):
        async with trio.open_nursery() as nursery:
            for call in calls * count:
                nursery.start_soon(run, call)
    return lengths


async def test_large_requests_wait_within_the_budget(members):
    a, b, _ = members
    payload, running, most = bytes(LARGE), 0, 0

    @b.answers("work")
    async def work(question):
        nonlocal running, most
        running += 1
        most = max(most, running)
        await trio.sleep(0.05)
        running -= 1

    assert await gather(100, lambda: a.ask_any("name=b", "work", payload, wait=True)) == [0] * 100
    assert 2 <= most <= 4  # one caller's share of the budget, and one more


@pytest.mark.parametrize(("seconds", "limit"), [(0, 1000), (0.0001, 4)])
async def test_large_responses_are_not_produced_faster_than_they_are_sent(members, seconds, limit):
    a, b, _ = members
    unsent = []

    @b.answers("read", limit=limit)
    async def read(question):
        if seconds:
            await trio.sleep(seconds)
        unsent.append(sum(each.backlog for each in driver_of(b).features.rpc_server.connections))
        return bytes(LARGE)

    assert await gather(100, lambda: a.ask_any("name=b", "read", wait=True)) == [LARGE] * 100
    assert max(unsent) <= PAYLOAD_MAX + 4 * LARGE
    assert b.statistics().engine.counters["asked_delayed"]


async def test_responses_that_are_ready_at_once_all_arrive(members):
    a, b, _ = members

    @b.answers("read")
    async def read(question):
        await trio.sleep(1)
        return bytes(PAYLOAD_MAX)

    assert await gather(20, lambda: a.ask("b", "read")) == [PAYLOAD_MAX] * 20


@pytest.mark.parametrize("wait", [True, False])
async def test_handlers_that_call_each_other_do_not_deadlock(members, wait):
    a, b, _ = members
    for here, there in ((a, "b"), (b, "a")):

        async def relay(question, here=here, there=there):
            hops = question.payload[0]
            if not hops:
                return question.payload
            onward = bytes([hops - 1]) + question.payload[1:]
            return await here.ask_any(f"name={there}", "relay", onward, wait=wait)

        here.answers("relay")(relay)
    payload = b"\3" * LARGE
    lengths = await gather(
        8,
        lambda: a.ask_any("name=b", "relay", payload, wait=True),
        lambda: b.ask_any("name=a", "relay", payload, wait=True),
    )
    assert lengths == [LARGE] * 16


async def test_ask_all_does_not_copy_its_payload(gossip_network):
    async with gossip_network.clusters(*"abcdef", tags={"role": "worker"}) as (a, *_):
        payload = bytes(16 << 20)
        tracemalloc.start()
        try:
            async with a.ask_all(TAG, "none", payload) as replies:
                assert [each async for each in replies] == []
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
    assert [str(each)[3:] for each in replies.missing.values()] == ["no handler named 'none'"] * 6
    assert peak < len(payload) // 2


async def test_calls_beyond_the_limit_of_open_calls_wait(members, monkeypatch):
    monkeypatch.setattr(caller, "CALLS_MAX", 5)
    a, b, _ = members

    @b.answers("work")
    async def work(question):
        await trio.sleep(0.1)

    assert await gather(20, lambda: a.ask_any("name=b", "work", wait=True)) == [0] * 20
