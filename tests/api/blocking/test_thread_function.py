"""A plain handler runs without a trio task, and its thread holds one slot until it returns."""

import asyncio
from contextvars import ContextVar, copy_context

import outcome
import pytest
import trio
import trio.lowlevel

from trio_gossip import AnswerError, start_member
from trio_gossip._api.blocking.thread_function import ThreadFunction
from trio_gossip._api.blocking.work_queue import WorkQueue
from trio_gossip._runtime.rpc import server
from trio_gossip._runtime.rpc.handler_context import RUNNING
from trio_gossip.services._rpc.slots import Handler, Slots


class Call:
    """A call of a handler with one slot. The test takes the steps of both threads."""

    def __init__(self, monkeypatch):
        self.posted = []
        self.runs = 0
        self.ends = 0
        self.handler = Handler(None, free=0)
        monkeypatch.setattr(trio.lowlevel, "start_thread_soon", self._start_thread)
        context = copy_context()
        context.run(RUNNING.set, (Slots(100, print), self.handler))
        queue = WorkQueue(self.posted.append, lambda: None)
        function = ThreadFunction(self._function, (), self.posted.append, queue)
        self.running = function.start(context, self._on_end)

    def _start_thread(self, work, deliver):
        self.run_thread = lambda: deliver(outcome.capture(work))

    def _function(self):
        self.runs += 1
        return b"done"

    def _on_end(self):
        self.ends += 1
        self.handler.free += 1

    def run_member(self):
        while self.posted:
            self.posted.pop(0)()


def test_a_call_that_is_cancelled_before_its_thread_starts_ends_at_once_and_never_runs(monkeypatch):
    call = Call(monkeypatch)
    call.running.cancel()
    call.running.cancel()
    assert (call.ends, call.handler.free) == (0, 0)  # a negative number would admit any call
    call.run_member()
    assert (call.ends, call.handler.free) == (1, 0)
    call.run_thread()
    call.run_member()
    assert (call.runs, call.ends, call.handler.free) == (0, 1, 1)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_call_ends_once_whether_or_not_a_cancellation_crosses_its_result(
    monkeypatch, is_cancelled
):
    call = Call(monkeypatch)
    call.run_thread()
    if is_cancelled:
        call.running.cancel()
    call.run_member()
    assert (call.runs, call.ends, call.handler.free) == (1, 1, 1)
    assert call.running.has_outcome is not is_cancelled


@pytest.mark.sockets
def test_a_plain_handler_needs_no_task_and_its_errors_fail_only_their_calls(monkeypatch):
    def fail(_):
        raise SystemExit(3)

    monkeypatch.delattr(server._Connection, "_run")
    with start_member("a", "127.0.0.1:0") as a:
        a.answers("echo")(lambda question: question.payload)
        a.answers("fail")(fail)
        a.answers("coroutine")(lambda _: asyncio.sleep(0))
        assert a.ask("a", "echo", b"1", timeout=30) == b"1"
        with pytest.raises(AnswerError, match=r"the function raised SystemExit\(3\)"):
            a.ask("a", "fail", timeout=30)
        with pytest.raises(AnswerError, match="must be a plain function"):
            a.ask("a", "coroutine", timeout=30)


@pytest.mark.sockets
def test_a_thread_that_cannot_start_fails_only_its_call(monkeypatch):
    def refuse(*_):
        raise RuntimeError("can't start new thread")

    with start_member("a", "127.0.0.1:0") as a:
        a.answers("echo", limit=1)(lambda question: question.payload)
        assert a.ask("a", "echo", b"1", timeout=30) == b"1"
        with monkeypatch.context() as patch:
            patch.setattr(trio.lowlevel, "start_thread_soon", refuse)
            with pytest.raises(AnswerError, match="can't start new thread"):
                a.ask("a", "echo", timeout=30)
        assert a.ask("a", "echo", b"2", timeout=30) == b"2"


@pytest.mark.sockets
def test_each_call_sees_the_variables_of_the_registration_and_not_of_an_earlier_call():
    variable = ContextVar("variable", default=b"unset")

    def swap(question):
        before = variable.get()
        variable.set(question.payload)
        return before

    with start_member("a", "127.0.0.1:0") as a:
        a.answers("without")(swap)
        variable.set(b"registered")
        a.answers("with")(swap)
        seen = [a.ask("a", name, b"leaked", timeout=30) for name in ["with", "without"] * 2]
    assert seen == [b"registered", b"unset"] * 2
