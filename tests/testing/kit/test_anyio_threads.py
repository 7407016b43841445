"""Tests of pauses and crashes during calls in anyio's worker threads."""

import asyncio
import threading

import anyio.to_thread
import pytest

from tests.testing.kit.on_asyncio import on_asyncio


class Route:
    """A synchronous function that blocks until it is released, and two ways to await it."""

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.started = asyncio.Event()
        self.release = threading.Event()

    def block(self):
        self.loop.call_soon_threadsafe(self.started.set)
        return self.release.wait(60)

    async def call(self):
        return await anyio.to_thread.run_sync(self.block)

    async def stream(self):
        async def chunks():
            yield await self.call()

        return [chunk async for chunk in chunks()]


@pytest.mark.parametrize("serve", [Route.call, Route.stream])
@pytest.mark.parametrize("steps", range(5))
def test_a_pause_at_any_step_of_a_call_takes_no_real_time(gossip_seed, serve, steps):
    @on_asyncio
    async def run(network):
        route = Route()
        async with network.cluster("a"):
            request = network.create_task("a", serve(route))
            for _ in range(steps):
                await asyncio.sleep(0)
            with network.pause("a"):
                route.release.set()
                await asyncio.sleep(1)
                assert not request.done()
                assert not network._loop._is_pool_working()
            assert await request

    run(gossip_seed)


@on_asyncio
async def test_the_clock_waits_for_a_busy_thread_of_a_paused_process(network):
    route = Route()
    async with network.cluster("a"):
        request = network.create_task("a", route.call())
        await route.started.wait()
        with network.pause("a"):
            await asyncio.sleep(0)
            assert network._loop._is_pool_working()
            route.release.set()
        assert await request


@pytest.mark.parametrize("serve", [Route.call, Route.stream])
def test_a_crash_does_not_wait_for_a_thread(gossip_seed, serve):
    @on_asyncio
    async def run(network):
        route = Route()
        async with network.cluster("a"):
            request = network.create_task("a", serve(route))
            await route.started.wait()
            try:
                await network.crash("a")
                assert request.cancelled()
                assert not network._loop._is_pool_working()
            finally:
                route.release.set()

    run(gossip_seed)
