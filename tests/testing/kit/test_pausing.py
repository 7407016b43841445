"""Tests of what a pause stops in a member without a program, and what it leaves running."""

from __future__ import annotations

import threading
from collections import Counter
from contextlib import AsyncExitStack

import pytest
import trio

import trio_gossip
from tests.drivers import driver_of
from trio_gossip.testing.kit import trio_tasks


@pytest.fixture
def ticks():
    return Counter()


async def tick(ticks, label):
    while True:
        await trio.sleep(1)
        ticks[label] += 1


@pytest.mark.long
@pytest.mark.parametrize("opener", ["clusters", "open_member", "restart"])
async def test_a_pause_stops_handlers_and_added_jobs_until_it_ends(gossip_network, ticks, opener):
    async with AsyncExitStack() as stack:
        a = await stack.enter_async_context(gossip_network.cluster("a"))
        if opener == "open_member":
            b = await stack.enter_async_context(trio_gossip.open_member(name="b", join=["a"]))
        else:
            b = await stack.enter_async_context(gossip_network.cluster("b", join="a"))
        if opener == "restart":
            b = await gossip_network.restart("b")
        nursery = await stack.enter_async_context(trio.open_nursery())

        @b.answers("work")
        async def work(_):
            async with trio.open_nursery() as children:
                children.start_soon(tick, ticks, "child")
                await tick(ticks, "handler")

        async def count():
            ticks["periodic"] += 1

        b.add_singleton("added", tick, ticks, "singleton")
        b.add_every("periodic", 1, count)
        nursery.start_soon(b.run_while_owner, "awaited", tick, ticks, "awaited")
        nursery.start_soon(a.ask, "b", "work")
        await trio.sleep(10.5)
        ticks.clear()
        with gossip_network.pause("b"):
            await trio.sleep(3)
            assert set(ticks) == {"awaited"}
        await trio.sleep(2)
        assert set(ticks) == {"awaited", "handler", "child", "singleton", "periodic"}
        nursery.cancel_scope.cancel()


@pytest.mark.long
@pytest.mark.parametrize("paused", ["a", "b"])
async def test_what_a_handler_starts_in_another_member_pauses_with_that_one(
    gossip_network, ticks, paused
):
    started = trio.Event()

    async def job():
        started.set()
        await tick(ticks, "job")

    async with gossip_network.clusters("a", "b") as (a, _):

        @a.answers("revive")
        async def revive(_):
            b = await gossip_network.restart("b")
            b.add_singleton("job", job)

        await a.ask("a", "revive")
        with trio.fail_after(60):
            await started.wait()
        ticks.clear()
        with gossip_network.pause(paused):
            await trio.sleep(3)
            assert bool(ticks) == (paused == "a")


@pytest.mark.long
async def test_a_task_that_a_handler_starts_in_the_tests_nursery_runs_on(
    gossip_network, ticks, nursery
):
    async def started_tick(task_status):
        task_status.started()
        await tick(ticks, "task")

    async with gossip_network.clusters("a") as (a,):

        @a.answers("start")
        async def start(_):
            await nursery.start(started_tick)

        await a.ask("a", "start")
        with gossip_network.pause("a"):
            await trio.sleep(2.5)
            assert ticks == {"task": 2}


async def test_a_job_that_is_added_during_a_pause_starts_after_it(gossip_network, ticks):
    async def job():
        ticks["started"] += 1
        await trio.sleep_forever()

    async with gossip_network.clusters("a") as (a,):
        with gossip_network.pause("a"):
            a.add_singleton("job", job)
            await trio.sleep(3)
            assert not ticks
        await trio.sleep(3)
        assert ticks == {"started": 1}


async def test_a_paused_job_takes_no_further_step_when_its_member_is_killed(gossip_network, ticks):
    async with gossip_network.clusters("a") as (a,):
        a.add_singleton("job", tick, ticks, "job")
        await trio.sleep(2.5)
        gossip_network.pause("a")
        ticks.clear()
        await trio.sleep(3)
        await gossip_network.crash("a")
    assert not ticks


@pytest.mark.long
async def test_a_thread_that_ends_during_a_pause_releases_the_clock(gossip_network, monkeypatch):
    monkeypatch.setattr(trio_tasks, "THREAD_WAIT", float("inf"))  # a held clock would never move
    started = trio.Event()
    paused = threading.Event()
    runs = []

    def job():
        trio.from_thread.run_sync(started.set, trio_token=token)
        assert paused.wait(60)
        runs.append("ended")

    token = trio.lowlevel.current_trio_token()
    async with gossip_network.clusters("a") as (a,):
        a.add_every("job", 10, job)
        await started.wait()
        with gossip_network.pause("a"):
            paused.set()
            await trio.sleep(5)
            assert runs == ["ended"]


async def test_the_kit_replaces_no_method_of_a_member(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        driver = driver_of(a)
        for part in (a, driver, driver.features.ownership, *driver.features):
            methods = {name for name in dir(type(part)) if callable(getattr(type(part), name))}
            assert methods.isdisjoint(getattr(part, "__dict__", ())), part
