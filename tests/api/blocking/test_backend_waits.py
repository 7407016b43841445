"""How the backends for threads and asyncio wait, for calls and for room in a stream."""

import asyncio
from concurrent.futures import Future
from contextlib import closing
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests.api.blocking.stand_ins import run_of_job
from tests.drivers import driver_of
from trio_gossip import QuestionRefusedError
from trio_gossip._api.blocking import backends
from trio_gossip._api.blocking.backends import AsyncioBackend, ThreadBackend
from trio_gossip._api.blocking.bridge import PendingCall
from trio_gossip._api.blocking.loop_function import LoopFunction
from trio_gossip._api.blocking.own_loop import blocking_backend, blocking_deliberately
from trio_gossip._api.blocking.wakeup import Wakeup
from trio_gossip._runtime.jobs.run import as_current
from trio_gossip._runtime.rpc.context import Attempt


class InstantCall:
    """A direct call that is answered as soon as it is made, unless its attempt is refused."""

    def __init__(self, attempt=None):
        self._attempt = attempt

    def start(self, thread, check=lambda _: None):
        future = Future()
        self.submit(thread, future, check)
        return PendingCall(future, self.request_cancel)

    def submit(self, _thread, future, check=lambda _: None):
        try:
            check(self._attempt)
        except Exception as error:
            future.set_exception(error)
        else:
            future.set_result(b"sent")

    def request_cancel(self):
        pass


def test_a_plain_generator_waits_only_when_its_stream_is_full_and_stops_if_that_closes(monkeypatch):
    items = iter([b"1", b"2", b"3"])
    outlet = Mock(put=lambda item, _post: item == b"1", wait=lambda wake: wake(), is_closed=True)
    monkeypatch.setattr(backends, "current_outlet", lambda: outlet)
    ThreadBackend().send_items(lambda _: (item for item in items), Mock(), Mock())
    assert list(items) == [b"3"]


# -- asyncio ------------------------------------------------------------------------------


async def make_backend():
    return AsyncioBackend()


def test_another_loop_can_wait_while_that_of_the_member_stands_still():
    async def main():
        assert await backend.wait_direct("ask", InstantCall(), None) == b"sent"
        await backend.pause(lambda wake: wake())

    with closing(asyncio.new_event_loop()) as loop:
        backend = loop.run_until_complete(make_backend())
        with backend.mailbox.listening_in(loop):
            asyncio.run(main())


@pytest.mark.parametrize(
    "wait",
    [
        lambda backend: backend.wait_direct("ask", InstantCall(), None),
        lambda backend: backend.pause(lambda wake: wake()),
    ],
    ids=["call", "pause"],
)
def test_a_loop_without_the_pipe_schedules_each_step_of_a_task_itself(wait):
    """The test kit can hold a paused process back only at such steps."""
    steps = []

    async def main():
        backend = AsyncioBackend()
        # This joins the mailbox's batch, behind the wake-up.
        asyncio.get_running_loop().call_soon(backend.mailbox.post, lambda: steps.append("batch"))
        await wait(backend)
        steps.append("task")

    asyncio.run(main())
    assert steps == ["batch", "task"]


def test_a_callback_on_a_wakeup_does_not_displace_the_task_that_awaits_it():
    called = []

    async def main():
        def watch_and_wake():
            wakeup.add_done_callback(called.append)
            wakeup.wake()

        wakeup = Wakeup()
        asyncio.get_running_loop().call_soon(watch_and_wake)
        await wakeup
        await asyncio.sleep(0)
        assert called == [wakeup]

    asyncio.run(main())


@pytest.mark.parametrize("is_stopping", [False, True])
def test_only_a_run_that_was_told_to_stop_waits_for_the_threads_of_its_task(is_stopping):
    threads = AsyncMock()

    async def in_member(function):
        run = run_of_job(is_singleton=False)
        if is_stopping:
            run.stopping.set()
        with as_current(run):
            await function()

    async def main():
        function = AsyncioBackend().job_function(asyncio.sleep, (0,), threads)
        await asyncio.to_thread(trio.run, in_member, function)

    asyncio.run(main())
    assert threads.wait_for_abandoned.called is is_stopping


# -- a blocking view in its member's own loop ---------------------------------------------


def async_handler(*, free=1, is_stream=False):
    return Mock(call=Mock(spec=LoopFunction), free=free, is_stream=is_stream)


FREEZES = RuntimeError, "would freeze"
IS_BUSY = QuestionRefusedError, "busy"


@pytest.mark.parametrize(
    ("handler", "has_choice", "waits_for_slot", "failure"),
    [
        pytest.param(Mock(), False, False, None, id="in a thread"),
        pytest.param(async_handler(is_stream=True), False, False, None, id="yields"),
        pytest.param(async_handler(), False, False, FREEZES, id="free"),
        pytest.param(async_handler(free=0), False, False, IS_BUSY, id="busy"),
        pytest.param(async_handler(free=0), True, True, IS_BUSY, id="waits at others too"),
        pytest.param(async_handler(free=0), False, True, FREEZES, id="waits only here"),
    ],
)
def test_a_call_to_the_own_member_raises_only_if_it_could_never_end(
    handler, has_choice, waits_for_slot, failure
):
    async def main():
        thread = Mock(["loop", "watch", "_driver"], loop=asyncio.get_running_loop())
        driver_of(thread).config.name = "web"
        driver_of(thread).features.rpc_server.by_name = {"name": handler}
        attempt = Attempt("web", "name", has_choice, False, waits_for_slot)
        with blocking_deliberately():
            return blocking_backend(thread).wait_direct("ask", InstantCall(attempt), thread)

    if failure is None:
        assert asyncio.run(main()) == b"sent"
    else:
        error, text = failure
        with pytest.raises(error, match=text):
            asyncio.run(main())


def test_a_read_in_the_own_loop_raises_the_timeout_of_its_call():
    async def main():
        thread = Mock(loop=asyncio.get_running_loop())
        thread.call.side_effect = AssertionError("the read goes on waiting")
        future = Future()
        future.set_exception(TimeoutError("the call's own"))
        backend = blocking_backend(thread).for_reading("stream", "name", set)
        with blocking_deliberately(), pytest.raises(TimeoutError, match="own"):
            backend.wait("anext", lambda: PendingCall(future, list))

    asyncio.run(main())
