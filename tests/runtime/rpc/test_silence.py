"""``prefer`` leaves a member that hangs, and stays with one whose callers are only impatient."""

import threading
from collections import Counter
from contextlib import asynccontextmanager, suppress

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import CallTimeoutError
from trio_gossip._api.blocking.bridge import ThreadBridge
from trio_gossip._api.blocking.direct_calls import DirectAskAny
from trio_gossip._runtime.rpc.client import IDLE_SECONDS
from trio_gossip._runtime.rpc.outliers import AVOID_SECONDS_MAX, Outliers

NEAR = "zone=near"


def after_giving_up(*calls):
    outliers = Outliers()
    for started, ended in calls:
        outliers.record_given_up("b", "work", started, ended)
    return outliers


@pytest.mark.parametrize(
    ("calls", "since"),
    [
        ([(0, 10)] * 2, None),
        ([(0, 10)] * 3, 10),
        ([(0, 10), (1, 11), (2, 12), (3, 13)], 12),
        ([(0, 0.25)] * 10, None),
        ([(0, 0.25)] * 10 + [(60, 60.25)] * 10, None),
        ([(0, 0.25), (1, 1.25), (2, 2.25), (3, 3.25)], 3.25),
    ],
)
def test_a_member_is_silent_after_three_calls_and_a_second_of_waiting(calls, since):
    outliers = after_giving_up(*calls)
    assert outliers.silent_since("b", "work") == since
    assert outliers.silent_since("b", "other") is None
    assert not outliers.is_avoided("b", "work", calls[-1][1])


def test_a_silence_outlasts_errors_and_ends_with_a_response():
    outliers = after_giving_up(*[(0, 10)] * 3)
    outliers.record_error("b", "work", 11)
    assert outliers.silent_since("b", "work") == 10
    outliers.record_success("b", "work")
    assert outliers.silent_since("b", "work") is None


@pytest.mark.parametrize(("started", "since"), [(9, 10), (10, None)])
def test_only_the_items_of_a_trial_end_a_silence(started, since):
    outliers = after_giving_up(*[(0, 10)] * 3)
    outliers.record_items("b", "work", started)
    assert outliers.silent_since("b", "work") == since


class Zones:
    """A caller, and a worker in each of two zones. ``served`` counts the calls that they start."""

    def __init__(self, caller, workers):
        self.caller = caller
        self.served = Counter()
        self.is_hanging = False
        for worker in workers:
            self._serve(worker, worker.local.name)

    def _serve(self, worker, name):
        worker.update_tags({"role": "worker", "zone": name})

        @worker.answers("work")
        async def work(_question):
            self.served[name] += 1
            if self.is_hanging and name == "near":
                await trio.sleep_forever()
            await trio.sleep(0.1)
            return b""

        @worker.answers("items")
        async def items(question):
            yield await work(question)
            await trio.sleep_forever()

    async def count_near(self, call, calls, pause=0.5):
        """Make calls at a steady pace, and return how many the preferred worker has got."""
        self.served.clear()
        async with trio.open_nursery() as nursery:
            for _ in range(calls):
                nursery.start_soon(call, self.caller)
                if pause:
                    await trio.sleep(pause)
        return self.served["near"]


@asynccontextmanager
async def open_zones(network):
    async with network.clusters("caller", "near", "far") as (caller, *workers):
        zones = Zones(caller, workers)
        await network.run_for(1)
        yield zones


async def with_timeout(caller):
    with suppress(CallTimeoutError):
        await caller.ask_any("role=worker", "work", prefer=NEAR, timeout=4.9)


async def with_scope(caller, seconds=4.9):
    with trio.move_on_after(seconds):
        await caller.ask_any("role=worker", "work", prefer=NEAR)


async def streaming(caller):
    with trio.move_on_after(4.9):
        async with caller.stream_any("role=worker", "items", prefer=NEAR) as items:
            async for _ in items:
                pass


class Bridge(ThreadBridge):
    """A bridge to the trio run of the test."""

    def __init__(self, nursery):
        self._thread = threading.current_thread()
        self._token = trio.lowlevel.current_trio_token()
        self._calls = nursery


async def without_task(caller):
    """Make a call and cancel it, as asyncio and threads do."""
    call = DirectAskAny(caller, "role=worker", "work", prefer=NEAR)
    call.start(Bridge(driver_of(caller).nursery))
    await trio.sleep(4.9)
    call.request_cancel()


@pytest.mark.long
@pytest.mark.parametrize("call", [with_timeout, with_scope, streaming, without_task])
async def test_a_member_that_hangs_is_left_until_it_recovers(gossip_network, call):
    async with open_zones(gossip_network) as zones:
        zones.is_hanging = True
        assert await zones.count_near(call, 40) <= 12 + 3  # until three have ended; then trials
        await trio.sleep(2 * IDLE_SECONDS)  # so the next call opens a new connection
        assert await zones.count_near(call, 10, pause=0) == 1
        zones.is_hanging = False
        await trio.sleep(AVOID_SECONDS_MAX)
        assert await zones.count_near(call, 10) == 10
        assert await zones.count_near(call, 10, pause=0) == 10


@pytest.mark.long
async def test_a_trial_that_never_ends_does_not_hide_a_recovery(gossip_network):
    async with open_zones(gossip_network) as zones, trio.open_nursery() as calls:
        zones.is_hanging = True
        await zones.count_near(with_scope, 3)
        calls.start_soon(with_scope, zones.caller, 1000)
        await trio.sleep(1)
        zones.is_hanging = False
        assert await zones.count_near(with_scope, 3) == 0
        await trio.sleep(AVOID_SECONDS_MAX)
        assert await zones.count_near(with_scope, 3) == 3
        calls.cancel_scope.cancel()


@pytest.mark.long
async def test_a_page_that_cancels_its_calls_does_not_move_the_next_page(gossip_network):
    async with open_zones(gossip_network) as zones:
        await with_scope(zones.caller)
        assert await zones.count_near(lambda caller: with_scope(caller, 0.05), 10, pause=0) == 10
        assert await zones.count_near(with_scope, 10, pause=0) == 10
