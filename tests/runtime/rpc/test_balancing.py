"""Load balancing: ``ask_any`` avoids members that fail, leave or drop their tag."""

from collections import Counter
from contextlib import suppress
from functools import partial

import pytest
import trio

from trio_gossip import AnswerError, CallTimeoutError
from trio_gossip._runtime.rpc.outliers import AVOID_SECONDS_MAX, Outliers

WORKER = {"role": "worker"}


def test_the_penalty_begins_with_the_third_error_and_doubles_up_to_a_limit():
    outliers, now = Outliers(), 0.0
    for seconds in (0, 0, 1, 2, 4, 8, 16, 30, 30):
        outliers.record_error("a", "work", now)
        assert outliers.is_avoided("a", "work", now + max(0, seconds - 0.1)) == bool(seconds)
        now += seconds
        assert not outliers.is_avoided("a", "work", now)


def test_an_error_burst_penalizes_one_handler_once_until_a_success():
    outliers = Outliers()
    for _ in range(100):
        outliers.record_error("a", "work", 0.0)
    assert not outliers.is_avoided("a", "work", 1.0)
    assert not outliers.is_avoided("a", "other", 0.5)
    assert outliers.is_avoided("a", "work", 0.5)
    outliers.record_success("a", "work")
    assert not outliers.is_avoided("a", "work", 0.5)


def serve(cluster, broken=(), *, limit=100, seconds=1.0):
    """Register a handler that returns the member's name; return the start times of its calls."""
    started = []

    @cluster.answers("work", limit=limit)
    async def work(_):
        started.append(trio.current_time())
        if cluster.local.name in broken:
            raise ConnectionError("no database")
        await trio.sleep(seconds)
        return cluster.local.name.encode()

    return started


async def call_steadily(caller, count, **options):
    """Call ten times a second; return the responses per member, with errors under None."""
    results = Counter()

    async def call():
        try:
            results[await caller.ask_any(WORKER, "work", **options)] += 1
        except AnswerError:
            results[None] += 1

    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(call)
            await trio.sleep(0.1)
    return results


@pytest.mark.long
async def test_first_calls_of_different_callers_go_to_different_members(gossip_network):
    async with gossip_network.clusters(*"abcdefgh", tags=WORKER) as members:
        for each in members:
            serve(each, seconds=0.0)
        assert len({await each.ask_any(WORKER, "work") for each in members}) > 1


@pytest.mark.long
@pytest.mark.parametrize(("wait", "limit"), [(False, 100), (True, 100), (True, 2)])
async def test_a_member_that_keeps_failing_is_avoided_until_it_recovers(
    gossip_network, wait, limit
):
    broken = {"c"}
    async with gossip_network.clusters(*"abc", tags=WORKER) as members:
        for each in members:
            serve(each, broken, limit=limit)
        assert (await call_steadily(members[0], 60, wait=wait))[None] <= 10
        broken.clear()
        await trio.sleep(AVOID_SECONDS_MAX)
        assert (await call_steadily(members[0], 30, wait=wait))[b"c"] >= 5


@pytest.mark.long
@pytest.mark.parametrize("wait", [False, True])
async def test_members_that_all_fail_are_still_called(gossip_network, wait):
    async with gossip_network.clusters("a", "b", tags=WORKER) as (a, b):
        serve(a, "ab")
        serve(b, "ab")
        assert await call_steadily(a, 20, wait=wait) == {None: 20}


@pytest.mark.long
@pytest.mark.parametrize("leaves", [False, True], ids=["drops its tag", "leaves"])
async def test_no_waiting_call_starts_at_a_member_that_has_withdrawn(gossip_network, leaves):
    async with gossip_network.clusters("a", "b", tags=WORKER) as (a, b):
        at_a, at_b = (serve(each, limit=1, seconds=5.0) for each in (a, b))
        async with trio.open_nursery() as nursery:
            for _ in range(6):
                nursery.start_soon(partial(a.ask_any, WORKER, "work", wait=True))
            await trio.sleep(1)
            if leaves:
                await b.leave()
            else:
                b.update_tags({"role": None})
        assert (len(at_a), len(at_b)) == (5, 1)


async def count_slow_calls(caller, count, *, pause=0.0, **options):
    """Make one call after the other, and return how many of them got no prompt response."""
    slow = 0
    for _ in range(count):
        began = trio.current_time()
        with suppress(CallTimeoutError):
            await caller.ask_any(WORKER, "work", **options)
        slow += trio.current_time() - began > 0.5
        await trio.sleep(pause)
    return slow


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "slow_calls"), [({}, 3), ({"wait": True}, 3), ({"timeout": 1}, 1)], ids=str
)
async def test_a_live_member_with_a_blocked_port_is_avoided_until_it_opens(
    gossip_network, options, slow_calls
):
    async with gossip_network.clusters(*"abc", tags=WORKER) as (a, b, c):
        serve(a, seconds=0.0)
        serve(b, seconds=0.0)
        at_c = serve(c, seconds=0.0)
        with gossip_network.firewall(datagrams=True, target="c"):
            assert await count_slow_calls(a, 30, **options) == slow_calls
            assert a.member("c").state == "alive"
        await trio.sleep(AVOID_SECONDS_MAX)
        at_c.clear()
        assert await count_slow_calls(a, 30, **options) == 0
        assert len(at_c) == 10


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"timeout": 1}], ids=str)
async def test_a_blocked_member_waits_for_its_turn_if_calls_outlast_its_penalty(
    gossip_network, options
):
    async with gossip_network.clusters(*"abcde", tags=WORKER) as members:
        for each in members:
            serve(each, seconds=0.0)
        gossip_network.firewall(datagrams=True, target="c")
        assert await count_slow_calls(members[0], 12, pause=11, **options) <= 3


@pytest.mark.long
@pytest.mark.parametrize("wait", [False, True])
@pytest.mark.parametrize("patience", [0.05, 1])
async def test_a_hanging_dial_costs_only_one_call_under_a_cancel_scope(
    gossip_network, patience, wait
):
    async with gossip_network.clusters(*"abc", tags=WORKER) as members:
        for worker in members:
            serve(worker, seconds=0.0)
        gossip_network.firewall(datagrams=True, target="c")
        scopes = []
        for _ in range(30):
            with trio.move_on_after(patience) as scope:
                await members[0].ask_any(WORKER, "work", wait=wait)
            scopes.append(scope)
        assert sum(scope.cancelled_caught for scope in scopes) == 1
