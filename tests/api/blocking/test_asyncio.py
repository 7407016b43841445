"""The cluster API in programs that run on asyncio."""

import asyncio
import inspect
import socket
import threading
from contextlib import suppress

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import (
    AnswerError,
    JoinError,
    MessageReceived,
    current_job,
    open_member,
    start_member,
)

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
SOON = 30


@pytest.fixture
def a():
    with start_member("a", HERE) as cluster:
        yield cluster.within(SOON)


def under_asyncio(function):
    """Decorate an async test so that it runs on asyncio."""

    def test(a, caplog):
        fixtures = {"a": a, "caplog": caplog}
        given = {name: fixtures[name] for name in inspect.signature(function).parameters}
        asyncio.run(asyncio.wait_for(function(**given), SOON))

    test.__name__ = function.__name__
    return test


@pytest.mark.long
@under_asyncio
async def test_the_cluster_api_works_on_asyncio_and_its_waits_can_be_cancelled(a):
    async with open_member("b", HERE, join=[a.local.address]) as b:
        assert (await b.wait_member("a")).name == "a"
        with b.events() as events:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(events), 0.01)
            a.send_reliable("b", b"x")
            event = await anext(events)  # the event meant for the cancelled read is not lost
            assert isinstance(event, MessageReceived)
        async with asyncio.TaskGroup() as group:
            waiting = group.create_task(b.wait_member("never"))
            await group.create_task(b.ping("a"))
            waiting.cancel()
        assert b.statistics().subscriptions == 0
    assert a.wait_member("b", state="left").name == "b"


@under_asyncio
async def test_joining_with_a_taken_name_raises_join_error(a):
    with pytest.raises(JoinError, match="the name a is taken"):
        async with open_member("a", HERE, join=[a.local.address]):
            raise AssertionError("the block must not be entered")


@under_asyncio
async def test_a_start_can_be_cancelled(a, caplog):
    async def open_with_seed(seed):
        async with open_member("b", HERE, join=[seed]):
            raise AssertionError("the block must not be entered")

    with socket.create_server(("127.0.0.1", 0)) as silent:
        seed = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(open_with_seed(seed), 0.1)
    assert not caplog.text


@pytest.mark.long
@under_asyncio
async def test_handlers_run_in_the_applications_event_loop(a):
    loop, begun, cancelled = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()
    async with open_member("b", HERE, join=[a.local.address]) as b:

        @b.answers("slow")
        async def slow(question):
            begun.set()
            try:
                await asyncio.sleep(SOON)
            finally:
                cancelled.set()

        @b.answers("here")
        async def here(question):
            return str(asyncio.get_running_loop() is loop).encode()

        @b.answers("cancelled")
        async def cancelled_itself(question):
            raise asyncio.CancelledError

        with pytest.raises(AnswerError, match="CancelledError"):
            await b.ask("b", "cancelled")
        assert await b.ask("b", "here") == b"True"
        b.update_tags({"role": "worker"})
        assert await b.ask_any("role=worker", "here") == b"True"
        assert b.owners("job", tag="role=worker") == [b.local]
        async with b.ask_all("", "here") as replies:
            assert [answer async for answer in replies] == []
        pending_call = asyncio.create_task(b.ask("b", "slow"))
        await begun.wait()
        pending_call.cancel()
        await cancelled.wait()


@under_asyncio
async def test_a_job_is_cancelled_when_it_belongs_to_another_member(a):
    async with open_member("b", HERE, tags={"role": "worker"}) as b:
        begun, cancelled = asyncio.Event(), asyncio.Event()

        async def work(result):
            if cancelled.is_set():
                return result
            begun.set()
            try:
                await asyncio.sleep(SOON)
            finally:
                cancelled.set()

        job = asyncio.create_task(b.run_while_owner("job", work, "done", tag="role=worker"))
        await begun.wait()
        b.update_tags({"role": None})
        await cancelled.wait()
        b.update_tags({"role": "worker"})
        assert await job == "done"


@under_asyncio
async def test_a_member_that_dies_cancels_the_block_and_raises_the_cause(a):
    async def close_transport_and_wait(swallowed):
        async with open_member("b", HERE) as b:
            b._thread.start(driver_of(b).transport.aclose)
            with suppress(*swallowed):
                await asyncio.sleep(SOON)

    for swallowed in [(), (asyncio.CancelledError,)]:
        with pytest.raises(trio.ClosedResourceError):
            await close_transport_and_wait(swallowed)
        assert not asyncio.current_task().cancelling()


def test_a_member_that_outlives_its_event_loop_logs_nothing(caplog):
    threads, closed = [], threading.Event()

    async def main():
        async with open_member("b", HERE) as b:
            threads.append(b._thread)
            b._thread.soon(closed.wait)
            cancel, soon = asyncio.current_task().cancel, asyncio.get_running_loop().call_soon
            soon(cancel)
            soon(soon, soon, cancel)  # cancel again, while the task waits for the member to stop
            await asyncio.sleep(SOON)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    closed.set()
    threads[0]._thread.join(SOON)
    assert not caplog.text


@pytest.mark.long
@under_asyncio
async def test_a_periodic_job_in_a_thread_sees_current_job_and_its_stop_signal():
    loop, runs, stop_signals = asyncio.get_running_loop(), asyncio.Queue(), asyncio.Queue()

    def poll():
        run = current_job()
        loop.call_soon_threadsafe(runs.put_nowait, (run.key, run.token > 0, run.period > 0))
        loop.call_soon_threadsafe(stop_signals.put_nowait, run.wait(SOON))

    async with open_member("b", HERE) as b:
        task = asyncio.create_task(b.run_every("tick", 0.01, asyncio.to_thread, poll))
        assert await runs.get() == ("tick", True, True)
        task.cancel()
        assert await stop_signals.get()


@under_asyncio
async def test_a_job_that_finishes_before_its_cancellation_arrives_is_not_repeated():
    runs = []

    async def migrate():
        runs.append(current_job())
        if len(runs) == 1:
            b.update_tags({"role": None})
            # Block the loop, so that the job finishes before its cancellation arrives.
            assert runs[0]._run.stopping.wait(SOON), "the job must get its stop signal"
            b.update_tags({"role": "worker"})
        return len(runs)

    async with open_member("b", HERE, tags={"role": "worker"}) as b:
        assert await b.run_while_owner("job", migrate, tag="role=worker") == 1
