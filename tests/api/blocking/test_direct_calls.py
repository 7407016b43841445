"""Calls and handlers that bypass the trio task give the same guarantees as those that use it."""

import asyncio
import gc
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar, copy_context

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import (
    AnswerError,
    Config,
    LocalProtocolError,
    PeerUnreachableError,
    QuestionRefusedError,
    open_member,
    start_member,
)
from trio_gossip._api.blocking import loop_function
from trio_gossip._api.blocking.bridge import ThreadBridge

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
PATIENCE = 30
TENANT = ContextVar("tenant", default=b"none")


def run(main):
    """Run a program, and check that asyncio logged no errors."""
    logged = []

    async def watched():
        asyncio.get_running_loop().set_exception_handler(lambda _, error: logged.append(error))
        async with asyncio.timeout(PATIENCE):
            await main()

    asyncio.run(watched())
    assert logged == []


async def echo(question):
    return question.payload


def test_an_answered_call_needs_no_task_and_a_failed_one_raises_as_under_trio(monkeypatch):
    async def fail(_):
        raise ValueError("no")

    async def main():
        async with open_member("a", HERE, tags={"role": "w"}) as a:
            a.answers("echo")(echo)
            a.answers("fail")(fail)
            with monkeypatch.context() as patch:
                patch.delattr(ThreadBridge, "spawn")
                assert await a.ask("a", "echo", b"1") == b"1"
                assert await a.ask_any("role=w", "echo", b"2", wait=True) == b"2"
            for error, text, call in [
                (AnswerError, "ValueError: no", lambda: a.ask("a", "fail")),
                (AnswerError, "ValueError: no", lambda: a.ask_any("role=w", "fail")),
                (LocalProtocolError, "not an alive", lambda: a.ask("b", "echo")),
                (
                    LocalProtocolError,
                    "is not a valid handler name",
                    lambda: a.ask_any("role=w", ""),
                ),
                (TypeError, "must be bytes", lambda: a.ask("a", "echo", "text")),
                (TypeError, "expected a Member or its name", lambda: a.ask(1, "echo")),
                (QuestionRefusedError, "no live member", lambda: a.ask_any("role=x", "echo")),
            ]:
                with pytest.raises(error, match=text):
                    await call()
            assert a.statistics().engine.counters["asked_raised"] == 2  # each ran once

    run(main)


@pytest.mark.long
def test_ask_any_tries_each_busy_member_once_and_can_wait_for_a_slot():
    async def main():
        started, release = asyncio.Queue(), asyncio.Event()

        async def hold(_):
            started.put_nowait(None)
            await release.wait()
            return b"done"

        async with (
            open_member("a", HERE, tags={"role": "w"}) as a,
            open_member("b", HERE, tags={"role": "w"}, join=[a.local.address]) as b,
        ):
            calls = []
            for member in (a, b):
                member.answers("hold", limit=1)(hold)
            for _ in range(2):
                calls.append(asyncio.create_task(b.ask_any("role=w", "hold")))
                await started.get()
            with pytest.raises(QuestionRefusedError, match="busy"):
                await b.ask_any("role=w", "hold")
            assert [each.statistics().engine.counters["asked_busy"] for each in (a, b)] == [1, 1]
            calls.append(asyncio.create_task(b.ask_any("role=w", "hold", wait=True)))
            while b.statistics().engine.counters["ask_refused"] < 4:
                await b.ping("a")
            release.set()
            assert await asyncio.gather(*calls) == [b"done"] * 3

    run(main)


@pytest.mark.long
@pytest.mark.parametrize("times", [1, 5], ids=["once like asyncio", "repeatedly like anyio"])
def test_cancellation_reaches_the_handler_and_logs_nothing(times):
    async def main():
        started, cancelled = asyncio.Event(), asyncio.Event()

        async def hang(_):
            started.set()
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.set()

        async with open_member("a", HERE) as a:
            a.answers("hang")(hang)
            calls = [asyncio.create_task(c) for c in (a.wait_member("b"), a.ask("a", "hang"))]
            await started.wait()
            for _ in range(times):
                for call in calls:
                    call.cancel()
                await asyncio.sleep(0)
            await asyncio.wait(calls)
            await cancelled.wait()
            assert all(call.cancelled() for call in calls)
            calls.clear()
        gc.collect()

    run(main)


@pytest.mark.long
def test_a_member_with_a_blocked_loop_acks_pings_and_rejects_calls_as_busy():
    started, release = threading.Event(), threading.Event()

    def ask(a):
        with ThreadPoolExecutor() as pool:
            first = pool.submit(a.ask, "b", "block")
            try:
                assert started.wait(PATIENCE)
                assert a.ping("b") >= 0
                with pytest.raises(QuestionRefusedError, match="busy"):
                    a.ask("b", "block")
            finally:
                release.set()
            return first.result()

    async def block(_):
        started.set()
        return b"%d" % release.wait(PATIENCE)

    async def main():
        async with open_member("b", HERE, join=[a.local.address]) as b:
            b.answers("block", limit=1)(block)
            assert await asyncio.to_thread(ask, a.within(PATIENCE)) == b"1"

    with start_member("a", HERE) as a:
        run(main)


@pytest.mark.long
def test_a_failing_member_ends_its_calls_waits_for_its_handlers_and_leaks_no_file():
    started, ended, calls = asyncio.Event(), [], []

    async def hang(_):
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.1)  # a cleanup that is still running when the member stops
            ended.append(True)

    async def fail():
        async with open_member("a", HERE, config=Config.lan(name="a", drain_timeout=0.01)) as a:
            a.answers("hang")(hang)
            calls.append(asyncio.create_task(a.ask("a", "hang")))
            await started.wait()
            raise ZeroDivisionError

    async def main():
        gc.collect()
        before = set(os.listdir("/dev/fd"))
        with pytest.raises(ZeroDivisionError):
            await fail()
        assert ended == [True]
        with pytest.raises(PeerUnreachableError, match="did not end within its drain_timeout"):
            await calls[0]
        assert set(os.listdir("/dev/fd")) <= before

    run(main)


@pytest.mark.skipif(not hasattr(asyncio, "eager_task_factory"), reason="new in Python 3.12")
def test_handlers_work_in_eager_tasks():
    async def main():
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        async with open_member("a", HERE) as a:
            a.answers("echo")(echo)
            assert await a.ask("a", "echo", b"x") == b"x"

    run(main)


def swap_tenant(*_):
    """Return the tenant, and change it to show that no later call sees the change."""
    tenant = TENANT.get()
    TENANT.set(b"changed")
    return tenant


def register(cluster, handler):
    def in_context():
        TENANT.set(b"shop")
        cluster.answers("tenant")(handler)

    copy_context().run(in_context)
    TENANT.set(b"caller")


@pytest.mark.parametrize("library", ["trio", "asyncio"])
def test_handlers_and_jobs_see_the_context_variables_of_their_registration(library):
    async def function(*_):
        return swap_tenant()

    async def main():
        async with open_member("a", HERE) as a:
            register(a, function)
            assert [await a.ask("a", "tenant") for _ in range(2)] == [b"shop"] * 2
            assert await a.run_while_owner("job", function) == b"caller"

    trio.run(main) if library == "trio" else run(main)


def test_handlers_and_jobs_in_threads_see_the_context_of_their_registration():
    def main():
        with start_member("a", HERE) as a:
            register(a, swap_tenant)
            assert [a.ask("a", "tenant") for _ in range(2)] == [b"shop"] * 2
            assert a.run_while_owner("job", swap_tenant) == b"caller"

    copy_context().run(main)


def test_an_error_in_the_cleanup_of_a_cancelled_handler_is_logged():
    async def main():
        started, logged = asyncio.Event(), asyncio.Queue()
        asyncio.get_running_loop().set_exception_handler(lambda _, each: logged.put_nowait(each))
        async with open_member("a", HERE) as a:

            @a.answers("hold")
            async def hold(_):
                try:
                    started.set()
                    await asyncio.Future()
                finally:
                    raise ValueError("the rollback has failed")

            call = asyncio.create_task(a.ask("a", "hold"))
            await started.wait()
            call.cancel()
            assert str((await logged.get())["exception"]) == "the rollback has failed"

    run(main)


def test_a_cancelled_handler_fails_its_call_although_the_main_task_was_once_cancelled(monkeypatch):
    monkeypatch.setattr(loop_function, "_GRACE_SECONDS", 0.0)

    async def cancel_itself(_):
        asyncio.current_task().cancel()
        await asyncio.Future()

    async def main():
        async with open_member("a", HERE) as a:
            with pytest.raises(asyncio.CancelledError):
                await cancel_itself(None)  # the program goes on, without uncancel()
            a.answers("cancel", limit=1)(cancel_itself)
            for _ in range(2):  # the slot is free again
                with pytest.raises(AnswerError, match="CancelledError"):
                    await a.ask("a", "cancel")
            assert not driver_of(a).features.draining._skips_intakes

    run(main)


@pytest.mark.parametrize("method", ["ask", "ask_any"])
def test_a_wrong_keyword_names_the_method(method):
    async def main():
        async with open_member("a", HERE) as a:
            with pytest.raises(TypeError, match=rf"\.{method}\(\) got an unexpected keyword"):
                getattr(a, method)("a", "echo", timeuot=1)

    run(main)
