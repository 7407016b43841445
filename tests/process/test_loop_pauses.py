"""The pauses that a saturated asyncio loop makes for the member's thread."""

import asyncio
import os
import signal
import sys
import threading
import time
from contextlib import ExitStack, asynccontextmanager
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from trio_gossip import open_member
from trio_gossip._api.blocking.start import open_under_asyncio
from trio_gossip._process import gil, loop_pauses
from trio_gossip._process.loop_pauses import Pauser, alarms_under_gil, cpu_alarms

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs CPU timers and signalfd")
needs_gil = pytest.mark.skipif(not gil.has_gil(), reason="needs a GIL")


class Process:
    """A loop and its clocks, beside a member that has work for ``needed`` more sleeps."""

    def __init__(self):
        self.now = self.used = self.member_used = self.needed = self.sleeps = 0
        self.timers = []

    def thread_time(self):
        return self.used

    def member_time(self):
        if self.member_used is None:
            raise OSError("no such thread")
        return self.member_used

    def sleep(self, _):
        self.sleeps += 1
        self.member_used += self.sleeps <= self.needed

    def call_later(self, *timer):
        self.timers.append(timer)
        return SimpleNamespace(cancel=self.timers.clear)

    def spend(self, seconds, share):
        self.now += seconds
        self.used += share * seconds

    def alarm(self, share):
        self.spend(0.008 / share, share)
        self.pauser.check()

    def run(self, timers, share):
        for _ in range(timers):
            delay, function = self.timers.pop()
            self.spend(delay, share)
            function()


@pytest.fixture
def process(monkeypatch):
    process = Process()
    monkeypatch.setattr(loop_pauses, "unpatched_time", process)
    monkeypatch.setattr(loop_pauses, "monotonic", lambda: process.now)
    process.pauser = Pauser(process, process.member_time)
    return process


@pytest.mark.parametrize(("share", "expected"), [(0.01, 0), (0.5, 0), (1, 1)])
@needs_gil
def test_only_a_saturated_loop_pauses_and_it_never_has_a_second_timer(process, share, expected):
    process.member_used = 1
    process.spend(3600, share=0)
    for _ in range(4):
        process.alarm(share)
    assert process.sleeps == len(process.timers) == expected


@needs_gil
def test_a_saturated_loop_sleeps_only_until_the_member_is_done(process):
    process.alarm(share=1)
    process.run(50, share=1)
    assert process.sleeps == 0
    process.member_used, process.needed = 1, 3
    process.run(50, share=1)
    assert process.sleeps == 4


@needs_gil
def test_a_member_that_is_never_done_does_not_stop_the_loop(process):
    process.member_used, process.needed = 1, 1000
    process.alarm(share=1)
    assert process.sleeps == loop_pauses._SLEEPS_PER_PAUSE


@needs_gil
def test_a_loop_that_rests_has_no_timer_until_it_is_saturated_again(process):
    process.alarm(share=1)
    process.run(1, share=0.3)
    assert not process.timers
    process.alarm(share=1)
    assert process.timers


@needs_gil
def test_alarms_pause_a_loop_whose_timer_never_fires_as_under_freezegun(process):
    process.alarm(share=1)
    process.member_used = 1
    process.alarm(share=1)
    assert process.sleeps == 1


@needs_gil
def test_the_timer_ends_with_the_members_thread(process):
    process.alarm(share=1)
    process.member_used = None
    process.run(1, share=1)
    assert not process.timers


@pytest.fixture
def loop():
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(on_error := Mock())
    yield loop
    loop.close()
    on_error.assert_not_called()


def compute(seconds=0.05):
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        pass


async def compute_until(condition):
    async with asyncio.timeout(30):
        while not condition():
            compute(0.001)
            await asyncio.sleep(0)


@pytest.mark.long
@on_linux
def test_alarms_follow_the_work_of_the_loops_thread_and_of_no_other(loop, monkeypatch):
    monkeypatch.setattr(loop_pauses, "_ALARM_NANOSECONDS", 30_000_000)
    began = time.thread_time()
    with cpu_alarms(loop, alarm := Mock()):
        (other := threading.Thread(target=compute)).start()
        other.join()
        loop.run_until_complete(compute_until(lambda: alarm.call_count >= 2))
    assert alarm.call_count <= (time.thread_time() - began) / 0.03


@on_linux
def test_each_member_of_a_loop_gets_alarms_also_after_the_first_has_left(loop):
    with ExitStack() as leaves_first:
        leaves_first.enter_context(cpu_alarms(loop, first := Mock()))
        with cpu_alarms(loop, second := Mock()):
            loop.run_until_complete(compute_until(lambda: first.called and second.called))
            leaves_first.close()
            first.reset_mock()
            second.reset_mock()
            loop.run_until_complete(compute_until(lambda: second.call_count >= 3))
    first.assert_not_called()


@pytest.mark.skipif(not Path("/proc/self/timers").exists(), reason="needs the list of timers")
def test_no_timer_or_descriptor_is_left():
    timers, loop = Path("/proc/self/timers"), Mock()
    before = timers.read_text()
    with cpu_alarms(loop, Mock()):
        assert timers.read_text() != before
    assert timers.read_text() == before
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(*loop.remove_reader.call_args.args)


@on_linux
def test_a_forked_child_leaves_the_parents_selector_alone(loop, monkeypatch):
    monkeypatch.setattr(loop_pauses, "ExitStack", lambda: cleanup)
    with ExitStack() as cleanup:
        with monkeypatch.context() as child, cpu_alarms(loop, alarm := Mock()):
            child.setattr(os, "getpid", lambda: -1)
        loop.run_until_complete(compute_until(lambda: alarm.called))


@on_linux
def test_a_program_that_has_set_a_handler_keeps_its_signal():
    before = signal.signal(signal.SIGURG, signal.SIG_IGN)
    try:
        with cpu_alarms(loop := Mock(), Mock()):
            loop.add_reader.assert_not_called()
    finally:
        signal.signal(signal.SIGURG, before)


@on_linux
def test_a_kernel_that_refuses_the_timer_causes_only_a_warning(monkeypatch, caplog):
    monkeypatch.setattr(loop_pauses, "_SIGEV_THREAD_ID", 99)
    with cpu_alarms(loop := Mock(), Mock()):
        loop.add_reader.assert_not_called()
    assert "no CPU timer ([Errno 22] Invalid argument)" in caplog.text


@pytest.fixture
def sleepers(monkeypatch):
    """Make every loop look saturated, and return the set of threads that have paused."""
    sleepers, clocks = set(), SimpleNamespace(**vars(loop_pauses.unpatched_time))
    clocks.thread_time = count(step=100).__next__
    clocks.sleep = lambda seconds: sleepers.add(threading.current_thread()) or time.sleep(seconds)
    monkeypatch.setattr(loop_pauses, "unpatched_time", clocks)
    return sleepers


@pytest.mark.long
@on_linux
@pytest.mark.sockets
@needs_gil
def test_a_loop_pauses_for_a_member_that_cannot_run_at_all(sleepers):
    released = threading.Event()

    def block_member():
        # The loop watches this thread's CPU clock. A coarse one, as on gVisor, misses a wake-up.
        compute(0.001)
        released.wait()

    async def main():
        async with open_member("a", "127.0.0.1:0", leave_linger=0) as cluster:
            sleepers.clear()
            cluster._thread.soon(block_member)
            try:
                await compute_until(lambda: sleepers)
            finally:
                released.set()

    asyncio.run(main())
    assert sleepers == {threading.current_thread()}


@pytest.mark.long
@on_linux
@pytest.mark.sockets
@needs_gil
def test_a_loop_also_pauses_while_its_member_joins_and_drains(sleepers):
    paused = []

    @asynccontextmanager
    async def opener():
        await work_until_paused("join")
        async with open_member("a", "127.0.0.1:0", leave_linger=0) as cluster:
            yield cluster
            await work_until_paused("drain")

    async def work_until_paused(phase):
        sleepers.clear()
        with trio.fail_after(20):
            while not sleepers:
                await trio.lowlevel.checkpoint()
        paused.append(phase)

    async def main():
        computing = asyncio.create_task(compute_until(lambda: "drain" in paused))
        async with open_under_asyncio(opener):
            pass
        await computing

    asyncio.run(main())
    assert paused == ["join", "drain"]


@pytest.fixture
def switch_gil(monkeypatch):
    """Make the interpreter report that it has no GIL, and return a function that changes that."""

    def switch(*, on):
        monkeypatch.setattr(sys, "_is_gil_enabled", lambda: on, raising=False)

    switch(on=False)
    return switch


def test_a_saturated_loop_does_not_pause_without_a_gil(process, switch_gil):
    process.member_used = 1
    process.alarm(share=1)
    assert process.sleeps == 0
    assert not process.timers


@pytest.mark.long
@on_linux
@pytest.mark.sockets
def test_the_alarms_and_pauses_begin_only_when_an_import_switches_the_gil_on(
    sleepers, switch_gil, monkeypatch
):
    monkeypatch.setattr(gil, "CHECK_SECONDS", 0.005)
    monkeypatch.setattr(gil, "LATE_SECONDS", 3600)
    monkeypatch.setattr(loop_pauses, "cpu_alarms", alarms := Mock(wraps=cpu_alarms))

    async def main():
        async with open_member("a", "127.0.0.1:0", leave_linger=0):
            alarms.assert_not_called()
            switch_gil(on=True)
            await compute_until(lambda: sleepers)

    asyncio.run(main())
    alarms.assert_called_once()


def test_a_gil_that_is_brief_or_comes_after_the_block_starts_no_alarms(switch_gil, monkeypatch):
    monkeypatch.setattr(loop_pauses, "cpu_alarms", alarms := Mock())
    loop = SimpleNamespace(call_soon_threadsafe=lambda function: function())
    waiting = []
    with alarms_under_gil(loop, Mock(), lambda _, callback: waiting.append(callback)):
        waiting.pop()()  # the GIL is off again when the loop looks
    switch_gil(on=True)
    waiting.pop()()
    alarms.assert_not_called()
