"""Tests of the threads for which the clock waits on trio, and of those for which it does not."""

import threading
import time
from collections.abc import AsyncIterator
from contextlib import nullcontext
from functools import partial

import pytest
import trio
from trio.testing import MockClock

import trio_gossip
from trio_gossip.testing import GossipNetwork
from trio_gossip.testing.kit import processes, trio_tasks, trio_threads
from trio_gossip.testing.kit.trio_threads import is_put_off


class RealTime:
    """The instrument's real time, which passes only in its sleeps, however busy the machine is."""

    def __init__(self):
        self.sleeps = 0

    def monotonic(self):
        return self.sleeps * 1e-5

    def sleep(self, seconds):
        self.sleeps += 1
        time.sleep(seconds)


@pytest.fixture(autouse=True)
def real_time(monkeypatch):
    real_time = RealTime()
    monkeypatch.setattr(trio_threads, "time", real_time)
    return real_time


@pytest.fixture
def twenty_sleeps_in_a_row(monkeypatch):
    monkeypatch.setattr(trio_threads, "POLLING_WAIT", 19.5e-5)


@pytest.fixture
def ten_sleeps_a_thread(monkeypatch):
    monkeypatch.setattr(trio_threads, "THREAD_WAIT", 9.5e-5)


@pytest.fixture
def release():
    event = threading.Event()
    yield event
    event.set()


async def work(**options):
    """Work in a thread, and fail if the clock moves meanwhile."""
    began = trio.current_time()
    await trio.to_thread.run_sync(time.sleep, 0.01, **options)
    assert trio.current_time() == began


async def work_twice():
    await work()
    await trio.sleep(1)
    await work()


async def work_with_a_limiter():
    await work(limiter=trio.CapacityLimiter(1))


async def in_children(function):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(function)
        nursery.start_soon(function)


async def block(release):
    await trio.to_thread.run_sync(release.wait, abandon_on_cancel=True)


def serve(cluster, function, *args):
    @cluster.answers("work")
    async def handler(_):
        await function(*args)
        return b"done"


def program(function, *args):
    async def main(_):
        async with trio_gossip.open_member():
            await function(*args)
            await trio.sleep_forever()

    return main


@pytest.mark.long
@pytest.mark.parametrize("function", [work, work_twice, partial(in_children, work)])
async def test_the_clock_waits_for_a_programs_threads(gossip_network, function):
    done = trio.Event()

    async def main():
        await function()
        done.set()

    async with gossip_network.programs(program(main), "a"):
        await done.wait()


@pytest.mark.long
async def test_the_clock_waits_for_a_task_that_outlives_its_handler(gossip_network):
    async def start_elsewhere():
        nursery.start_soon(work_twice)

    async with gossip_network.clusters("a") as (a,), trio.open_nursery() as nursery:
        serve(a, start_elsewhere)
        await a.ask("a", "work")


@pytest.mark.long
async def test_the_clock_waits_for_the_thread_of_an_async_job(gossip_network):
    done = trio.Event()

    async def job():
        await work()
        done.set()

    async with gossip_network.clusters("a") as (a,):
        a.add_every("job", 10, job)
        with trio.fail_after(15):
            await done.wait()


@pytest.mark.long
async def test_a_singletons_thread_in_a_program_is_not_awaited(gossip_network, real_time, release):
    started = threading.Event()

    def job():
        started.set()
        release.wait()

    async with gossip_network.programs(program(trio.sleep, 0), "a") as (a,):
        a.add_singleton("job", job)
        await trio.sleep(15)
        assert started.wait(60)
        release.set()
    assert real_time.sleeps == 0


@pytest.mark.long
def test_a_seed_replays_beside_a_programs_threads():
    async def repeat():
        for _ in range(3):
            await work_twice()

    async def main(network):
        async with (
            network.programs(program(repeat), "a"),
            network.cluster("b", join="a"),
        ):
            await trio.sleep(5)

    def digest():
        network = GossipNetwork(0)
        network.run(main, network)
        return network.trace.digest()

    assert digest() == digest()


@pytest.mark.long
async def test_an_endless_thread_leaves_the_others_their_limit(
    gossip_network, monkeypatch, real_time, release
):
    done = trio.Event()

    async def main():
        async with trio.open_nursery() as nursery:
            with monkeypatch.context() as patch:
                patch.setattr(trio_threads, "THREAD_WAIT", 9.5e-5)
                nursery.start_soon(block, release, name="same")
                await trio.sleep(1)
            assert real_time.sleeps == 10
            nursery.start_soon(work, name="same")
            await trio.sleep(1)
            done.set()

    async with gossip_network.programs(program(main), "a"):
        await done.wait()


async def poll_without_a_pause():
    while True:
        await trio.to_thread.run_sync(time.sleep, 0.002)


async def poll_in_new_tasks():
    while True:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, time.sleep, 0.002)


async def poll_with_brief_pauses():
    while True:
        await trio.to_thread.run_sync(time.sleep, 0.002)
        await trio.sleep(1e-9)


async def poll_until_told_to_stop():
    stop = trio.Event()
    while not stop.is_set():
        await trio.to_thread.run_sync(time.sleep, 0.002)
        with trio.move_on_after(1e-9):
            await stop.wait()


async def poll_in_new_tasks_with_brief_pauses():
    while True:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, time.sleep, 0.002)
        await trio.sleep(1e-9)


@pytest.mark.long
@pytest.mark.usefixtures("twenty_sleeps_in_a_row")
@pytest.mark.parametrize(
    "poll",
    [
        poll_without_a_pause,
        poll_in_new_tasks,
        poll_with_brief_pauses,
        poll_until_told_to_stop,
        poll_in_new_tasks_with_brief_pauses,
    ],
)
async def test_the_wait_for_a_program_that_polls_ends(gossip_network, real_time, poll):
    async with gossip_network.programs(program(poll), "a"):
        await trio.sleep(5)
    assert real_time.sleeps == 20


@pytest.mark.long
@pytest.mark.usefixtures("twenty_sleeps_in_a_row")
async def test_an_earlier_rest_does_not_prolong_the_wait_for_a_poller(
    gossip_network, monkeypatch, real_time, release
):
    async def main():
        async with trio.open_nursery() as nursery:
            with monkeypatch.context() as patch:
                patch.setattr(trio_threads, "THREAD_WAIT", 9.5e-5)
                nursery.start_soon(block, release, name="same")
                await trio.sleep(0.001)
            nursery.start_soon(poll_without_a_pause, name="same")

    async with gossip_network.programs(program(main), "a"):
        await trio.sleep(5)
    assert real_time.sleeps == 10 + 20


async def wait_for_more_work():
    with trio.move_on_after(0.01):
        await trio.Event().wait()


@pytest.mark.long
@pytest.mark.usefixtures("ten_sleeps_a_thread", "twenty_sleeps_in_a_row")
@pytest.mark.parametrize(
    ("rest", "threads"),
    [(partial(trio.sleep, 0.01), 30), (wait_for_more_work, 30), (trio.lowlevel.checkpoint, 19)],
)
async def test_each_of_a_tasks_short_threads_is_awaited(
    gossip_network, monkeypatch, real_time, rest, threads
):
    """Each thread holds the clock for exactly one sleep, in which it is released and abandoned."""
    done = trio.Event()
    scope = release = None

    def sleep(_):
        real_time.sleeps += 1
        scope.cancel()
        release.set()

    async def main():
        nonlocal scope, release
        for _ in range(threads):
            release = threading.Event()
            with trio.move_on_after(1) as scope:
                await block(release)
            release.set()
            await rest()
        done.set()

    monkeypatch.setattr(real_time, "sleep", sleep)
    async with gossip_network.programs(program(main), "a"):
        await done.wait()
    assert real_time.sleeps == threads


@pytest.mark.long
@pytest.mark.parametrize(
    "function",
    [work, work_twice, work_with_a_limiter, partial(in_children, partial(in_children, work))],
)
async def test_the_clock_waits_for_a_handlers_threads(gossip_network, function):
    async with gossip_network.clusters("a", "b") as (a, b):
        serve(a, function)
        assert await b.ask("a", "work") == b"done"
        assert await a.ask("a", "work") == b"done"


@pytest.mark.long
async def test_the_clock_waits_for_typed_and_streaming_handlers(gossip_network):
    double = trio_gossip.Call("double", int, int)
    count = trio_gossip.StreamCall("count", int, int)
    async with gossip_network.clusters("a", "b") as (a, b):

        @a.answers(double)
        async def answer(number: int) -> int:
            await work()
            return 2 * number

        @a.answers(count)
        async def stream(end: int) -> AsyncIterator[int]:
            for number in range(end):
                await work()
                yield number

        for caller in a, b:
            assert await caller.ask("a", double, 2) == 4
            async with caller.stream("a", count, 2) as numbers:
                assert [number async for number in numbers] == [0, 1]


@pytest.mark.long
async def test_the_clock_waits_for_more_calls_to_a_program_than_it_has_threads(gossip_network):
    async def main(_):
        async with trio_gossip.open_member() as cluster:
            serve(cluster, work)
            await trio.sleep_forever()

    trio.to_thread.current_default_thread_limiter().total_tokens = 3
    async with gossip_network.programs(main, "a") as (a,), trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(a.ask, "a", "work")


@pytest.mark.long
@pytest.mark.usefixtures("ten_sleeps_a_thread")
async def test_a_task_that_has_used_up_its_limit_is_not_awaited_again(
    gossip_network, real_time, release
):
    async def poll():
        while True:
            with trio.move_on_after(0.2):
                await block(release)

    async with gossip_network.clusters("a") as (a,):
        serve(a, in_children, poll)
        for calls in 1, 2:
            with pytest.raises(trio_gossip.CallTimeoutError):
                await a.ask("a", "work", timeout=1)
            assert real_time.sleeps == 10 * calls


@pytest.mark.long
@pytest.mark.usefixtures("ten_sleeps_a_thread")
async def test_calls_that_hang_together_are_awaited_together(gossip_network, real_time, release):
    async with gossip_network.clusters("a") as (a,):
        serve(a, block, release)
        with trio.move_on_after(1):
            await in_children(partial(a.ask, "a", "work"))
    assert real_time.sleeps == 10


@pytest.mark.long
@pytest.mark.usefixtures("ten_sleeps_a_thread")
@pytest.mark.parametrize(("rate", "threshold", "sleeps"), [(0, 0.001, 1), (1, 0, 0)])
def test_the_clocks_own_real_time_is_respected(real_time, release, rate, threshold, sleeps):
    async def main():
        async with GossipNetwork(0).clusters("a") as (a,):
            serve(a, block, release)
            with trio.move_on_after(1):
                await a.ask("a", "work")

    trio.run(main, clock=MockClock(rate, threshold))
    assert real_time.sleeps == sleeps


@pytest.mark.long
async def test_the_tests_own_threads_are_not_awaited(gossip_network, nursery, real_time, release):
    nursery.start_soon(block, release)
    async with gossip_network.clusters("a") as (a,):
        serve(a, trio.sleep, 1)
        await a.ask("a", "work")
    assert real_time.sleeps == 0


@pytest.mark.long
async def test_a_cancellation_ends_the_wait(gossip_network, nursery, real_time, release):
    async def abandon():
        async with trio.open_nursery() as children:
            children.start_soon(block, release)
            for _ in range(10):  # turns with other work use up none of the limit
                await trio.lowlevel.checkpoint()
            children.cancel_scope.deadline = trio.current_time()
        await trio.sleep(1)

    nursery.start_soon(block, release)
    async with gossip_network.clusters("a") as (a,):
        serve(a, abandon)
        await a.ask("a", "work")
    assert real_time.sleeps == 0


@pytest.mark.long
async def test_time_passes_while_a_thread_waits_for_trio(gossip_network):
    async def call_back():
        await trio.to_thread.run_sync(trio.from_thread.run, trio.sleep, 1)
        await work()  # fails if the first thread has used up the limit

    async with gossip_network.clusters("a") as (a,):
        serve(a, call_back)
        assert await a.ask("a", "work") == b"done"


@pytest.mark.long
@pytest.mark.parametrize("fault", ["pause", "crash"])
async def test_a_thread_that_ends_after_a_fault_releases_the_clock(gossip_network, release, fault):
    started = trio.Event()

    def compute():
        trio.from_thread.run_sync(started.set)
        release.wait()

    async def handle():
        await trio.to_thread.run_sync(compute)
        await work()  # fails if the pause has used up the limit

    async def ask():
        with pytest.raises(trio_gossip.GossipError) if fault == "crash" else nullcontext():
            await b.ask("a", "work")

    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        serve(a, handle)
        nursery.start_soon(ask)
        await started.wait()
        release.set()
        if fault == "crash":
            await gossip_network.crash("a")
        else:
            with gossip_network.pause("a"):
                await trio.sleep(1)


@pytest.mark.long
def test_a_run_without_threads_is_not_affected(monkeypatch):
    async def main(network):
        async with (
            network.programs(program(trio.sleep, 1), "a") as (a,),
            network.cluster("b", join="a") as b,
        ):
            await network.wait_agreed()
            serve(a, trio.sleep, 1)
            await in_children(partial(b.ask, "a", "work"))

    def digest():
        network = GossipNetwork(0)
        network.run(main, network)
        return network.trace.digest()

    with_waiting = digest()
    monkeypatch.setattr(processes, "waiting_for_threads", nullcontext)
    monkeypatch.setattr(trio_tasks, "waiting_for_threads", nullcontext)
    assert digest() == with_waiting


async def test_a_task_outside_any_process_is_not_taken_for_a_paused_one():
    assert not is_put_off(trio.lowlevel.current_task())
