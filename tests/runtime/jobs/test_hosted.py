"""Jobs of programs on asyncio, in virtual time, and in threads."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime

import pytest

from tests.runtime.jobs.hosted import HERE, PATIENCE, play
from trio_gossip import LocalProtocolError, current_job, open_member, start_member
from trio_gossip.testing import AsyncioNetwork


async def swallow_once(steps):
    with suppress(asyncio.CancelledError):
        await asyncio.Event().wait()
    await asyncio.Event().wait()


async def swallow_in_a_child(steps):
    await asyncio.create_task(swallow_once(steps))


async def clean_up_slowly(steps):
    try:
        await asyncio.Event().wait()
    finally:
        with suppress(TimeoutError):
            async with asyncio.timeout(2):
                await asyncio.Event().wait()
        await asyncio.sleep(3)
        steps.append("cleaned up")


async def clean_up_with_wait_for(steps):
    try:
        await asyncio.Event().wait()
    finally:
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.Event().wait(), 2)
        await asyncio.sleep(3)
        steps.append("cleaned up")


needs_timeout_in_cleanup = pytest.mark.skipif(
    sys.version_info < (3, 11, 3),
    reason="before Python 3.11.3, asyncio.timeout raises CancelledError in a cancelled task",
)


# Quick and portable, so that CI also runs it on a Python that is newer than Debian 12's.
@pytest.mark.parametrize(
    ("function", "seconds", "expected"),
    [
        (swallow_once, 1, []),
        (swallow_in_a_child, 30, []),
        pytest.param(clean_up_slowly, 5, ["cleaned up"], marks=needs_timeout_in_cleanup),
        (clean_up_with_wait_for, 5, ["cleaned up"]),
    ],
)
def test_a_swallowed_cancellation_is_repeated_but_a_clean_up_is_not_cut(
    function, seconds, expected
):
    async def main(network):
        steps = []
        async with network.clusters("a", "b") as members:
            owner, other = (network.cluster_of(each.name) for each in members[0].owners("job", 2))
            standing_in = asyncio.create_task(other.run_while_owner("job", function, steps))
            await asyncio.sleep(6)
            began = network.now
            await owner.run_while_owner("job", asyncio.sleep, 0)
            standing_in.cancel()
            return round(network.now - began), steps

    assert play(main) == (seconds, expected)


@pytest.mark.long
@pytest.mark.sockets
def test_a_consumer_that_loses_every_cancellation_in_wait_for_is_stopped():
    async def main():
        queue, begun = asyncio.Queue(), asyncio.Event()

        async def consume():
            begun.set()
            while not gives_up.is_set():
                queue.put_nowait(None)
                # From Python 3.12 on, `wait_for` makes no task, and this loop would never yield.
                await asyncio.wait_for(asyncio.create_task(queue.get()), PATIENCE)

        async with open_member("a", HERE) as a:
            gives_up, offer = (
                asyncio.Event(),
                asyncio.create_task(a.run_while_owner("job", consume)),
            )
            await begun.wait()
            offer.cancel()
            await asyncio.wait([offer], timeout=20)
            gives_up.set()
            assert offer.cancelled()

    asyncio.run(main())


@pytest.mark.long
def test_a_program_awaits_a_migration_and_sigterm_lets_its_cron_run_finish():
    steps = []

    async def step(name, seconds):
        await asyncio.sleep(seconds)
        steps.append(name)

    async def program(name):
        async with open_member(name, join=["a", "b"]) as cluster:
            await cluster.run_once("migration", step, "migrated", 1)
            steps.append("serving")
            await cluster.run_cron("job", "* * * * *", step, "reported", 5)

    async def main(network):
        async with network.programs(program, "a", "b") as (a, _):
            while not (found := [job for job in a.jobs() if job.next_due and job.last_start]):
                await asyncio.sleep(1)
            (runner,) = found[0].runners
            await network.terminate(runner)
            await network.restart(runner)
            await network.run_for(10)

    play(main)
    assert steps == ["migrated", "serving", "serving", "reported", "serving"]


def test_the_tasks_of_cron_and_once_only_jobs_end_as_cancelled_with_their_member():
    async def main(network):
        async with open_member("a") as a:
            tasks = [
                asyncio.create_task(a.run_cron("cron", "0 3 * * *", asyncio.sleep, 0)),
                asyncio.create_task(a.run_once("once", asyncio.sleep, 0, tag="role=nobody")),
            ]
            await asyncio.sleep(1)
        await asyncio.wait(tasks)
        return [task.cancelled() for task in tasks]

    assert play(main) == [True, True]


@pytest.mark.long
@pytest.mark.sockets
def test_threads_retry_a_once_only_job_and_all_return():
    threads = []

    def migrate():
        threads.append(threading.current_thread())
        if len(threads) == 1:
            raise ConnectionError

    with start_member("a", HERE) as a, ThreadPoolExecutor(3, "caller") as pool:
        calls = [pool.submit(a.run_once, "job", migrate) for _ in range(2)]
        assert [call.result(PATIENCE) for call in calls] == [None, None]
        assert a.run_once("job", migrate) is None
    assert [each.name.partition("_")[0] for each in threads] == ["caller"] * 2


@pytest.mark.long
@pytest.mark.sockets
def test_a_timeout_signals_the_thread_of_a_cron_job():
    outcomes, twice = [], threading.Event()

    def report():
        outcomes.append(a.jobs()[0].last_outcome)
        if len(outcomes) == 2:
            twice.set()
        current_job().wait(PATIENCE)

    with ThreadPoolExecutor(1) as pool:
        with start_member("a", HERE) as a:
            call = pool.submit(a.run_cron, "job", "* * * * * *", report, timeout=0.05)
            assert twice.wait(PATIENCE)
        assert isinstance(call.exception(PATIENCE), LocalProtocolError)
    assert outcomes[1] == "timed out"


@pytest.mark.long
@pytest.mark.sockets
def test_a_thread_ends_quietly_with_its_member_but_reports_its_own_errors(monkeypatch):
    reported, has_run = [], threading.Event()
    monkeypatch.setattr(threading, "excepthook", lambda args: reported.append(args.thread.name))
    with start_member("a", HERE) as a:
        offer = threading.Thread(target=a.run_every, args=("job", 0.01, has_run.set), name="offer")
        offer.start()
        assert has_run.wait(PATIENCE)
    offer.join(PATIENCE)
    late = threading.Thread(target=a.run_every, args=("job", 0.01, has_run.set), name="late")
    late.start()
    late.join(PATIENCE)
    assert (reported, offer.is_alive()) == (["late"], False)


@pytest.mark.long
@pytest.mark.parametrize("seconds", [0, 60])
def test_the_calendar_waits_for_a_migration_that_precedes_a_cron_job(seconds):
    days = []

    async def program(name):
        async with open_member(name, join=["a", "b"]) as cluster:
            await cluster.run_once("migration", asyncio.sleep, seconds)
            await cluster.run_cron("job", "0 3 * * *", report)

    async def report():
        days.append(network.date.day)

    async def main():
        network.set_date(datetime.fromisoformat("2030-01-01 12:00Z"))
        async with network.programs(program, "a", "b"):
            await network.run_calendar(3 * 86_400)

    network = AsyncioNetwork(0)
    network.run(main)
    assert days == [2, 3, 4]
