"""The coordinator of a drain, with work that the test begins and ends."""

import logging

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.hosts import CONFIG, LoneHost, begin
from trio_gossip._runtime.drain import LAST_FLUSH_SHARE


class Work:
    """An intake with one unfinished call."""

    def __init__(self, draining):
        self.left = 1
        self.is_cut = False
        self._draining = draining
        draining.add_intake("calls", lambda: self.left, cut=self._cut)

    def _cut(self):
        self.is_cut = True

    def end(self):
        self.left = 0
        self._draining.wake()


@pytest.fixture
async def host(nursery):
    return LoneHost(nursery)


async def test_an_idle_member_neither_drains_nor_leaves_unasked(host, autojump_clock, caplog):
    with caplog.at_level(logging.INFO, "trio_gossip.drain"):
        await host.draining.drain()
    assert not caplog.records
    assert not host.commands


async def test_a_drain_alone_sends_no_leave(host, autojump_clock):
    work = Work(host.draining)
    drained = await begin(host.nursery, host.draining.drain)
    work.end()
    await wait_all_tasks_blocked()
    assert drained
    assert not host.commands


async def test_a_cancelled_leave_is_still_sent_after_the_drain(host, autojump_clock):
    work = Work(host.draining)
    with trio.move_on_after(1):
        await host.draining.leave()
    assert not host.commands
    work.end()
    await wait_all_tasks_blocked()
    assert host.commands == [(host.engine.leave,)]


async def test_a_member_that_rejoins_during_its_drain_does_not_leave(host, autojump_clock):
    Work(host.draining)
    acked = await begin(host.nursery, host.draining.leave)
    host.draining.resume()
    await wait_all_tasks_blocked()
    assert acked == [0]
    assert not host.commands


async def test_a_drain_does_not_end_between_two_attempts_of_a_call(host, autojump_clock):
    work = Work(host.draining)
    drained = await begin(host.nursery, host.draining.drain)
    for _ in range(30):  # trio runs the two tasks in a random order
        work.end()
        await trio.lowlevel.checkpoint()
        work.left = 1
        await wait_all_tasks_blocked()
    is_waiting = not drained
    work.end()
    assert is_waiting


async def test_an_empty_output_does_not_hide_accepted_work_of_its_kind(host, autojump_clock):
    Work(host.draining)
    host.draining.add_output("calls", lambda: 0, trio.lowlevel.checkpoint)
    await host.draining.drain()
    assert host.counters["drain_cut"] == 1


async def test_sigterm_does_not_shorten_the_drain_of_a_leave(host, autojump_clock):
    work = Work(host.draining)
    await begin(host.nursery, host.draining.leave)
    finished = await begin(host.nursery, host.draining.finish_work)
    await trio.sleep(CONFIG.drain_timeout * (1 - LAST_FLUSH_SHARE / 2))
    assert not finished
    work.end()
    await wait_all_tasks_blocked()
    assert finished
    assert not work.is_cut


@pytest.mark.parametrize("signals", [1, 2])
async def test_work_that_the_interrupt_has_cancelled_is_reported_as_cut_off(
    host, autojump_clock, caplog, signals
):
    work = Work(host.draining)
    for _ in range(signals):
        await host.draining.finish_work()
    work.end()
    await host.draining.drain()
    assert "cut off unfinished work (calls: 1)" in caplog.text
