"""Tests of pauses and crashes during calls in anyio's worker threads."""

import asyncio
import threading
from contextvars import Context

import anyio.lowlevel
import anyio.to_thread
import pytest
from anyio.to_thread import run_sync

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


@pytest.mark.long
@pytest.mark.parametrize("serve", [Route.call, Route.stream])
@pytest.mark.parametrize("steps", range(7))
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


@pytest.mark.long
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


@on_asyncio
async def test_a_crash_ends_a_call_with_a_limiter_of_its_own(network):
    route = Route()
    limiter = anyio.CapacityLimiter(1)
    async with network.cluster("a"):
        async with network._loop.holding_clock():
            request = network.create_task("a", run_sync(route.block, limiter=limiter))
            await route.started.wait()
        try:
            assert limiter.borrowed_tokens == 1
            await network.crash("a")
            assert request.cancelled()
        finally:
            route.release.set()


@pytest.mark.long
@on_asyncio
async def test_a_queued_call_does_not_start_during_a_pause(network):
    anyio.to_thread.current_default_thread_limiter().total_tokens = 1
    route = Route()
    has_run = threading.Event()
    async with network.cluster("a"):
        first = network.create_task("a", route.call())
        second = network.create_task("a", run_sync(has_run.set))
        await route.started.wait()
        with network.pause("a"):
            route.release.set()
            await asyncio.sleep(1)
            assert not has_run.is_set()
            assert not network._loop._is_pool_working()
        await asyncio.gather(first, second)


@on_asyncio
async def test_the_clock_waits_for_a_thread_that_posts_to_its_paused_process(network):
    before, after = Route(), Route()
    posted = asyncio.Event()

    def post():
        before.block()
        before.loop.call_soon_threadsafe(bool)
        before.loop.call_soon_threadsafe(posted.set, context=Context())  # outside the process
        return after.block()

    async with network.cluster("a"):
        request = network.create_task("a", run_sync(post))
        await before.started.wait()
        with network.pause("a"):
            before.release.set()
            await posted.wait()
            is_working = network._loop._is_pool_working()
            after.release.set()
        assert await request
        assert is_working


@pytest.mark.long
@on_asyncio
async def test_a_cancelled_call_ends_as_on_a_real_loop(network):
    async def waits_for_its_thread():
        route = Route()
        request = asyncio.create_task(route.call())
        await route.started.wait()
        request.cancel()
        for _ in range(10):
            await asyncio.sleep(0)
        is_waiting = not request.done()
        route.release.set()
        await asyncio.wait([request])
        assert request.cancelled()
        return is_waiting

    async with network.cluster("a"):
        simulated = await network.create_task("a", waits_for_its_thread())
        anyio.to_thread.current_default_thread_limiter().total_tokens = 1
        # The other loop must not wait for this loop's only token.
        real = await run_sync(Context().run, asyncio.run, waits_for_its_thread())
        assert simulated == real


@on_asyncio
async def test_a_call_passes_arguments_and_errors(network):
    async with network.cluster("a"):
        assert await run_sync(int, "ff", 16) == 255
        with pytest.raises(ValueError, match="invalid literal"):
            await network.create_task("a", run_sync(int, "ff"))


@pytest.mark.long
@pytest.mark.skipif(not hasattr(anyio.lowlevel, "EventLoopToken"), reason="needs anyio 4.11")
def test_anyio_is_restored_after_a_run(gossip_seed):
    async def method():
        return anyio.lowlevel.current_token().backend_class.run_sync_in_worker_thread

    @on_asyncio
    async def run(network):
        async with network.cluster("a"):
            pass

    before = asyncio.run(method())
    run(gossip_seed)
    assert asyncio.run(method()) == before
