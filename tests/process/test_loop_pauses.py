"""The pauses that a saturated asyncio loop makes for the member's thread."""

import asyncio
import sys
import threading
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from trio_gossip import open_member
from trio_gossip._process import gil
from trio_gossip._runtime import loop_lag
from trio_gossip._runtime.watchdog import LoopWatchdog, poll_in_task


class Process:
    """A loop and its clocks, beside a member that has work for ``needed`` more sleeps."""

    def __init__(self):
        self.now = self.used = self.member_used = self.needed = self.sleeps = 0
        self.timers, self.ticks = [], []
        self.watchdog = LoopWatchdog()

    def thread_time(self):
        return self.used

    def pthread_getcpuclockid(self, thread):
        return thread

    def clock_gettime_ns(self, _):
        if self.member_used is None:
            raise OSError("no such thread")
        return self.member_used

    def sleep(self, _):
        self.sleeps += 1
        self.member_used += self.sleeps <= self.needed

    def call_soon_threadsafe(self, function, *arguments):
        function(*arguments)

    def call_later(self, *timer):
        (self.ticks if timer[0] == gil.CHECK_SECONDS else self.timers).append(timer)

    def tick(self, share):
        delay, function, *arguments = self.ticks.pop()
        self.spend(delay, share)
        function(*arguments)

    def spend(self, seconds, share):
        self.now += seconds
        self.used += share * seconds

    def run(self, timers, share):
        for _ in range(timers):
            if self.timers:
                delay, function, *arguments = self.timers.pop()
                self.spend(delay, share)
                function(*arguments)


@pytest.fixture
def process(monkeypatch):
    process = Process()
    monkeypatch.setattr(gil, "unpatched_time", process)
    monkeypatch.setattr(gil, "monotonic", lambda: process.now)
    monkeypatch.setattr(gil, "sys", SimpleNamespace(platform="linux"))
    process.start = gil.make_pauser(process, process.watchdog.answer_check)
    return process


@pytest.mark.parametrize(("lag", "timers"), [(0.002, 0), (0.02, 1)])
def test_only_a_late_member_starts_a_timer_and_never_a_second_one(process, lag, timers):
    meter = loop_lag.LagMeter()
    meter.on_late, meter.least_longest = process.start, 1
    for now in range(3):
        meter.record_pass(now, now + lag, now + 1)
    assert len(process.timers) == timers


@pytest.mark.parametrize(("share", "sleeps"), [(0.01, 0), (0.05, 1), (1, 1)])
def test_a_loop_that_starts_to_compute_pauses_for_a_member_that_never_ran(process, share, sleeps):
    process.member_used = 1
    process.tick(share=0)
    process.tick(share)
    process.run(1, share=1)
    assert (process.sleeps, len(process.ticks)) == (sleeps, 1)


def test_other_systems_tick_but_never_pause(process):
    gil.sys.platform, on_tick = "darwin", Mock()
    gil.make_pauser(process, on_tick)()
    process.tick(share=1)
    assert (on_tick.call_count, process.timers) == (2, [])


def test_the_ticks_end_with_the_members_thread(process):
    process.ticks.clear()
    member = threading.Thread(target=gil.make_pauser, args=(process, Mock()))
    member.start()
    member.join()
    process.tick(share=0)
    assert not process.ticks


async def test_the_watchdog_wakes_only_a_loop_that_has_stopped_ticking(process, autojump_clock):
    process.watchdog.schedule = schedule = Mock()
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(process.watchdog.wait_hung, 2, poll_in_task)
            await trio.sleep(0.5)
            for _ in range(5):
                await trio.sleep(1)
                process.tick(share=0)
            schedule.assert_not_called()
    schedule.assert_called_once()


def test_a_saturated_loop_sleeps_only_until_the_member_is_done(process):
    process.start()
    process.run(50, share=1)
    assert process.sleeps == 0
    process.member_used, process.needed = 1, 3
    process.run(50, share=1)
    assert process.sleeps == 4


def test_a_member_that_is_never_done_does_not_stop_the_loop(process):
    process.start()
    process.member_used, process.needed = 1, 1000
    process.run(1, share=1)
    assert process.sleeps == gil._SLEEPS_PER_PAUSE


def test_a_loop_that_rests_is_not_paused_and_has_no_timer_until_the_next_start(process):
    process.start()
    process.member_used = 1
    process.run(2, share=0.3)
    assert (process.sleeps, process.timers) == (0, [])
    process.start()
    assert process.timers


def test_the_timer_ends_with_the_members_thread(process):
    process.start()
    process.member_used = None
    process.run(2, share=1)
    assert not process.timers


@pytest.mark.parametrize(("rests", "timers"), [(3, 1), (8, 0)])
def test_the_timer_outlasts_only_a_short_rest(process, rests, timers):
    process.start()
    process.run(1, share=1)
    process.run(rests, share=0)
    assert len(process.timers) == timers


def test_a_closed_loop_gets_no_timer(process):
    process.call_soon_threadsafe = Mock(side_effect=RuntimeError("the loop is closed"))
    gil.make_pauser(process, Mock())()
    assert not process.timers


@pytest.mark.skipif(sys.platform != "linux", reason="needs the CPU clock of another thread")
@pytest.mark.sockets
@pytest.mark.long
@pytest.mark.parametrize(("late", "tick"), [(-1, 100), (100, 0.01)], ids=["late pass", "tick"])
def test_a_member_pauses_the_loop_that_opened_it(monkeypatch, late, tick):
    sleepers, clocks = set(), SimpleNamespace(**vars(gil.unpatched_time))
    clocks.thread_time = count(step=100).__next__
    clocks.sleep = lambda _: sleepers.add(threading.current_thread())
    monkeypatch.setattr(gil, "unpatched_time", clocks)
    monkeypatch.setattr(loop_lag, "_LATE_SECONDS", late)
    monkeypatch.setattr(gil, "CHECK_SECONDS", tick)

    async def main():
        async with open_member("a", "127.0.0.1:0", leave_linger=0), asyncio.timeout(20):
            while not sleepers:
                await asyncio.sleep(0)

    asyncio.run(main())
    assert sleepers == {threading.current_thread()}
