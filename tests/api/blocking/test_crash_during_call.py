"""A call without a task ends even if a bug crashes its member in the middle of ending it."""

import asyncio
import sys
import threading
from concurrent.futures import Future
from contextlib import suppress

import pytest
import trio

from tests.api.blocking.stand_ins import PATIENCE
from tests.drivers import driver_of
from trio_gossip import ClusterStoppedError, open_member, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HERE = "127.0.0.1:0"
WORKER = {"role": "worker"}


def bug(*_args, **_options):
    raise ZeroDivisionError


def client_of(member):
    return driver_of(member._thread).features.rpc_client


def in_thread(function, *args, **options):
    """Return the future of a call in a daemon thread, so that a hang only fails its test."""
    future = Future()

    def run():
        try:
            future.set_result(function(*args, **options))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


@pytest.fixture
def worker():
    released = threading.Event()

    def hang(_):
        released.wait()

    with start_member("worker", HERE, tags=WORKER) as worker:
        worker.answers("echo")(lambda question: question.payload)
        worker.answers("hang")(hang)
        yield worker
        released.set()


@pytest.fixture
def caller(worker):
    """Return a member that the test has to crash."""
    caller = start_member("caller", HERE, join=[worker.local.address], drain_timeout=0.1)
    caller.within(PATIENCE).wait_member("worker")
    yield caller
    assert caller._thread.ended.exception(PATIENCE) is not None
    caller._thread.join()


@pytest.mark.parametrize(("name", "timeout"), [("echo", None), ("echo", 1), ("hang", 0.01)])
def test_a_crash_at_the_response_or_the_timeout_ends_the_call(caller, name, timeout):
    client_of(caller).tally.record = bug
    call = in_thread(caller.ask, "worker", name, timeout=timeout)
    assert isinstance(call.exception(PATIENCE), ClusterStoppedError)


def test_a_crash_while_a_success_is_recorded_ends_the_call(caller):
    client_of(caller).outliers.record_success = bug
    call = in_thread(caller.ask_any, WORKER, "echo")
    assert isinstance(call.exception(PATIENCE), ClusterStoppedError)


def test_a_crash_ends_the_call_of_a_job(caller):
    error = Future()

    def job():
        error.set_result(in_thread(caller.ask, "worker", "echo").exception())

    client_of(caller).tally.record = bug
    caller.add_every("job", 0.1, job)
    assert isinstance(error.result(PATIENCE), ClusterStoppedError)


def test_a_crashed_member_and_the_call_of_its_handler_do_not_wait_for_each_other(worker):
    async def main():
        async with open_member("caller", HERE, join=[worker.local.address]) as caller:

            @caller.answers("relay")
            async def relay(_):
                return await caller.ask_any(WORKER, "echo")

            await caller.wait_member("worker")
            client_of(caller).outliers.record_success = bug
            with suppress(ClusterStoppedError):
                await caller.ask("caller", "relay")

    program = in_thread(asyncio.run, main())
    assert "ZeroDivisionError" in repr(program.exception(PATIENCE))


@pytest.mark.skipif(sys.platform != "linux", reason="the poller needs epoll")
def test_a_crash_in_a_posted_function_ends_every_open_wait(worker, caller):
    has_begun = threading.Event()
    released = threading.Event()

    @worker.answers("hold")
    def hold(_):
        has_begun.set()
        released.wait()

    def crash_outside_a_task():
        # The mailbox's own task may get there before the poller does.
        if not trio.lowlevel.in_trio_task():
            bug()
        caller._thread.soon(crash_outside_a_task)

    caller.ask("worker", "echo")  # the poller runs only while a connection is open
    with_task = caller._thread.start(trio.sleep_forever).future
    without_task = in_thread(caller.ask, "worker", "hold")
    try:
        assert has_begun.wait(PATIENCE)
        caller._thread.soon(crash_outside_a_task)
        assert isinstance(with_task.exception(PATIENCE), ClusterStoppedError)
        assert isinstance(without_task.exception(PATIENCE), ClusterStoppedError)
    finally:
        released.set()
