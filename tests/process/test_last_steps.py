"""The order of the steps with which a process ends, on stand-ins for its threads and children."""

import multiprocessing
import multiprocessing.util
import signal
import sys
from contextlib import ExitStack
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import trio

from tests.clocks import START
from trio_gossip._process import program_end, signals


class TerminatedError(Exception):
    """Takes the place of the end of the process."""


@pytest.fixture
def steps(monkeypatch):
    """Return a list for the steps of the end, and keep these from changing the real process."""
    steps = []

    def end():
        steps.append("terminated")
        raise TerminatedError

    monkeypatch.setattr(signals, "_end", end)
    monkeypatch.setattr(sys, "excepthook", sys.excepthook)
    monkeypatch.setattr(signals, "_run_exit_handlers", lambda: steps.append("exit handlers"))
    monkeypatch.setattr(signals, "atexit", SimpleNamespace(unregister=lambda _: None))
    monkeypatch.setattr(multiprocessing.util, "_exiting", False)
    sigterm = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    sigint = signal.signal(signal.SIGINT, signal.default_int_handler)
    with patch.dict(multiprocessing.util._finalizer_registry, clear=True):
        yield steps
    signal.signal(signal.SIGTERM, sigterm)
    signal.signal(signal.SIGINT, sigint)


def deliver_sigterm():
    signal.getsignal(signal.SIGTERM)(signal.SIGTERM, None)


def become_child_process(monkeypatch, target):
    function = SimpleNamespace(__name__=target)
    monkeypatch.setattr(multiprocessing.current_process(), "_target", function, raising=False)


def member_in_a_thread(steps):
    return SimpleNamespace(
        is_ending=False, finish_work=lambda: None, finish_at_exit=lambda: steps.append("left")
    )


def run_exit_handlers_of_multiprocessing(steps):
    """Run them in a process that has one child, which is a daemon."""
    child = SimpleNamespace(name="child", daemon=True, join=lambda: steps.append("child ended"))
    child._popen = SimpleNamespace(terminate=lambda: None)
    multiprocessing.util._exit_function(active_children=lambda: [child])


def test_a_member_leaves_before_pools_are_closed_and_children_are_awaited(steps):
    handler = program_end.ExitHandler(lambda: steps.append("left"))
    multiprocessing.util.Finalize(None, steps.append, ["pool closed"], exitpriority=15)
    run_exit_handlers_of_multiprocessing(steps)
    handler.cancel()
    assert steps == ["left", "pool closed", "child ended"]


def test_sigterm_does_not_leave_the_children_of_a_child_process_behind(steps):
    signals.interrupt_at_sigterm([member_in_a_thread(steps)])
    try:
        deliver_sigterm()
    except KeyboardInterrupt:
        run_exit_handlers_of_multiprocessing(steps)
    assert steps == ["child ended", "left", "terminated"]


@pytest.mark.parametrize(
    ("target", "end", "last"),
    [("_process_worker", TerminatedError, ["terminated"]), ("main", KeyboardInterrupt, [])],
)
def test_sigterm_ends_a_pools_worker_which_would_survive_an_interrupt(
    steps, monkeypatch, target, end, last
):
    become_child_process(monkeypatch, target)

    async def run_member(name, inner):
        async with signals.leave_at_sigterm(is_simulated=False) as block:
            try:
                with block.scope:
                    await inner()
            finally:
                steps.append(name)

    async def wait_for_sigterm():
        deliver_sigterm()
        await trio.sleep(60)

    with pytest.raises((TerminatedError, KeyboardInterrupt)) as caught:
        trio.run(run_member, "older", lambda: run_member("newer", wait_for_sigterm))
    assert caught.type is end
    assert steps == ["newer", "older", *last]


def test_sigterm_ends_a_pools_worker_whose_member_runs_in_a_thread(steps, monkeypatch):
    become_child_process(monkeypatch, "_process_worker")
    signals.interrupt_at_sigterm([member_in_a_thread(steps)])
    with pytest.raises((TerminatedError, KeyboardInterrupt)):
        deliver_sigterm()
    assert steps[-2:] == ["left", "terminated"]


class Threads:
    """The ``threading`` of a program in virtual time, whose main thread has ended."""

    daemon = False

    def __init__(self):
        self.now = 0.0
        self.hooks = []
        self.on_wait = lambda: None
        self._register_atexit = self.hooks.append
        self.main_thread = object
        self.current_thread = lambda: self  # this object is also the only other thread
        self.enumerate = lambda: [self]
        self.Event = lambda: self
        self.Thread = lambda **_: SimpleNamespace(start=lambda: None)

    def wait(self, seconds):
        self.now += seconds
        self.on_wait()


def test_a_thread_that_offers_a_job_just_after_the_main_thread_ends_leaves_the_drain_its_pools(
    monkeypatch,
):
    threads = Threads()
    monkeypatch.setattr(program_end, "threading", threads)
    monkeypatch.setattr(program_end, "monotonic", lambda: START + threads.now)
    drains = []
    program = program_end.Program()
    program.watch([SimpleNamespace(finish_work_at_exit=lambda: drains.append(threads.now))])

    def offer_soon():
        if threads.now >= 0.1:
            offers.enter_context(program.offering())
            threads.on_wait = lambda: None

    threads.on_wait = offer_soon
    (hook,) = threads.hooks
    with ExitStack() as offers:
        hook()  # Python shuts the pools down when this returns
    assert len(drains) == 1
