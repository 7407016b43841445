"""When the end of a handler's asyncio task is reported to the member, and what is logged."""

import asyncio
import sys
from contextlib import suppress
from contextvars import copy_context
from unittest.mock import Mock

import pytest
import trio

from trio_gossip._api.blocking.loop_function import LoopFunction


class Call:
    """A call of an async handler. The test takes the steps of the member, which is stopping."""

    def __init__(self, handler):
        loop = asyncio.get_running_loop()
        self.logged = []
        self.ends = []
        self._posted = []
        loop.set_exception_handler(lambda _, details: self.logged.append(details["exception"]))
        function = LoopFunction(
            handler, (), loop, loop.call_soon, self._posted.append, lambda: True
        )
        self.running = function.start(copy_context(), lambda: self.ends.append(None))

    async def settle(self):
        """Let the task go as far as it can, and pass its report on. Return whether it has ended."""
        for _ in range(6):
            await asyncio.sleep(0)
        while self._posted:
            self._posted.pop(0)()
        return bool(self.ends)


async def succeed():
    return b"done"


async def wait_for_ever():
    await asyncio.Event().wait()


async def cancel_own_task():
    asyncio.current_task().cancel()
    await wait_for_ever()


class Abort(BaseException):
    pass


@pytest.mark.parametrize("errors", [[], [ValueError("in the cleanup")]])
def test_a_cancelled_handler_ends_and_only_an_error_in_its_cleanup_is_logged(errors):
    async def handler():
        with suppress(asyncio.CancelledError):
            await wait_for_ever()
        if errors:
            raise errors[0]

    async def main():
        call = Call(handler)
        assert not await call.settle()
        call.running.cancel()
        assert await call.settle()
        assert not call.running.has_outcome
        assert call.logged == errors

    asyncio.run(main())


def test_the_error_of_a_handler_goes_to_its_caller_even_if_a_cancellation_follows():
    async def handler():
        raise ValueError("no")

    async def main():
        call = Call(handler)
        assert await call.settle()
        call.running.cancel()
        await call.settle()
        assert call.logged == []
        with pytest.raises(ValueError, match="no"):
            call.running.result()

    asyncio.run(main())


def test_a_cancellation_that_overtakes_the_report_of_an_error_does_not_make_it_a_success():
    raised = asyncio.Event()

    async def handler():
        raised.set()
        raise ValueError("no")

    async def main():
        call = Call(handler)
        await raised.wait()
        call.running.cancel()
        assert await call.settle()
        with pytest.raises(ValueError, match="no"):
            call.running.result()

    asyncio.run(main())


def test_a_handler_that_returns_with_a_cancellation_pending_keeps_its_result():
    async def handler():
        asyncio.current_task().cancel()
        return b"done"

    async def main():
        call = Call(handler)
        assert await call.settle()
        assert call.running.has_outcome

    asyncio.run(main())


def test_a_task_that_the_program_cancels_is_no_failure_while_the_member_stops():
    async def main():
        call = Call(cancel_own_task)
        assert not await call.settle()
        call.running.cancel()
        assert await call.settle()

    asyncio.run(main())


async def await_cancelled_future():
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    await future


async def abort_when_cancelled():
    with suppress(asyncio.CancelledError):
        await cancel_own_task()
    raise Abort


@pytest.mark.parametrize("handler", [await_cancelled_future, abort_when_cancelled])
def test_a_task_that_does_not_end_by_its_own_cancellation_fails_at_once(handler):
    async def main():
        call = Call(handler)
        assert await call.settle()
        with pytest.raises(RuntimeError, match="the function raised"):
            call.running.result()

    asyncio.run(main())


@pytest.mark.skipif(sys.version_info < (3, 12), reason="Python 3.11 has no eager tasks")
def test_an_eager_task_that_returns_at_once_responds():
    async def main():
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        call = Call(succeed)
        assert await call.settle()
        assert call.running.result() == b"done"

    asyncio.run(main())


def test_the_member_does_not_wait_for_a_task_in_a_loop_that_has_stopped():
    stopped = Mock(is_running=lambda: False)
    function = LoopFunction(succeed, (), stopped, Mock(), Mock(), lambda: False)
    running = function.start(copy_context(), list)
    trio.run(running.wait_ended)
    assert not running.has_outcome


@pytest.mark.parametrize("passes", [0, 1], ids=["before its task exists", "before its first step"])
@pytest.mark.parametrize("is_handler", [True, False])
def test_a_cancellation_that_is_still_queued_stops_a_handler_but_not_a_job(is_handler, passes):
    begun = []
    queued = []
    on_end = Mock()

    async def function():
        begun.append(None)

    async def main():
        loop = asyncio.get_running_loop()
        in_loop = LoopFunction(
            function, (), loop, queued.append, loop.call_soon, Mock(), is_handler
        )
        running = in_loop.start(copy_context(), on_end)
        loop.call_soon(queued.pop())
        for _ in range(passes):
            await asyncio.sleep(0)
        running.cancel()
        for _ in range(6):
            await asyncio.sleep(0)
        queued.pop()()
        assert running.has_outcome != is_handler

    asyncio.run(main())
    assert bool(begun) != is_handler
    on_end.assert_called_once()
