"""The coordinator of a drain, with work that the test begins and ends."""

import logging

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.hosts import CONFIG, LoneHost, begin
from trio_gossip._runtime.drain import EXEMPT_SECONDS, LAST_FLUSH_SHARE


class Work:
    """An intake with one unfinished call."""

    def __init__(self, draining):
        self.left = 1
        self.is_cut = False
        self._draining = draining
        draining.add_intake("calls", lambda: self.left)
        draining.add_cutter(self._cut)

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


async def test_an_abandoned_leave_cuts_nothing_off_later(host, autojump_clock):
    work = Work(host.draining)
    await begin(host.nursery, host.draining.leave)
    host.draining.resume()
    await trio.sleep(2 * CONFIG.drain_timeout)
    assert (work.is_cut, host.counters, host.commands) == (False, {}, [])
    assert not host.draining.is_leaving


@pytest.mark.parametrize("is_over", [False, True])
async def test_each_leave_closes_the_intakes_and_each_rejoin_opens_them(
    host, autojump_clock, is_over
):
    told = []
    host.draining.add_intake("calls", lambda: 0 if is_over else 1, told.append)
    for _ in range(2):
        await begin(host.nursery, host.draining.leave)
        host.draining.resume()
    assert told == [True, False, True, False]


async def test_a_drain_right_after_an_abandoned_leave_has_its_whole_time_and_sends_no_leave(
    host, autojump_clock
):
    work = Work(host.draining)
    acked = await begin(host.nursery, host.draining.leave)
    await trio.sleep(0.9 * CONFIG.drain_timeout)

    async def rejoin_and_drain():
        host.draining.resume()
        await host.draining.drain()  # it begins before the first drain's task has ended

    drained = await begin(host.nursery, rejoin_and_drain)
    await trio.sleep(0.9 * CONFIG.drain_timeout)
    is_waiting = not drained
    work.end()
    await wait_all_tasks_blocked()
    assert is_waiting
    assert drained
    assert acked == [0]
    assert (work.is_cut, host.counters, host.commands) == (False, {}, [])


async def test_a_job_whose_leave_was_abandoned_is_waited_for_again(host, autojump_clock):
    Work(host.draining)
    await begin(host.nursery, host.draining.leave, "job")
    await trio.sleep(2 * EXEMPT_SECONDS)
    assert host.draining.exempt_jobs == {"job"}
    host.draining.resume()
    assert not host.draining.exempt_jobs


async def test_a_rejoin_does_not_call_a_final_drain_off(host, autojump_clock):
    work = Work(host.draining)
    acked = await begin(host.nursery, host.draining.leave)
    host.draining.make_final()
    host.draining.resume()
    work.end()
    await wait_all_tasks_blocked()
    assert acked == [1]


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


@pytest.mark.parametrize("how", ["timeout", "sigterm", "cut short"])
async def test_unfinished_work_is_cut_before_the_last_flush(host, autojump_clock, how):
    work = Work(host.draining)
    flushes = []

    async def flush():
        flushes.append((work.is_cut, host.draining.is_working))

    host.draining.add_output("writes", lambda: 0, flush)
    if how == "sigterm":
        await host.draining.finish_work()
    elif how == "cut short":
        host.draining.cut_short(outputs=False)
    await host.draining.drain()
    assert flushes[-1] == (True, False)


@pytest.mark.parametrize("has_sigterm", [False, True])
@pytest.mark.parametrize(("work_share", "total_share"), [(0.25, 1), (0.95, 1.075), (9, 1.125)])
async def test_a_flush_that_hangs_gets_the_time_that_is_left_but_at_least_its_share(
    host, autojump_clock, has_sigterm, work_share, total_share
):
    async def end_work():
        await trio.sleep(work_share * CONFIG.drain_timeout)
        work.end()

    async def flush():
        if not host.draining.is_working:
            await trio.sleep_forever()

    work = Work(host.draining)
    host.draining.add_output("writes", lambda: 1, flush)
    host.nursery.start_soon(end_work)
    began = trio.current_time()
    if has_sigterm:
        await host.draining.finish_work()
    await host.draining.drain()
    assert trio.current_time() - began == pytest.approx(total_share * CONFIG.drain_timeout)
    assert work.is_cut == (work_share > 1)


async def test_a_rejoin_during_the_last_flush_forgets_the_work_that_was_cut(host, autojump_clock):
    work = Work(host.draining)
    unflushed = ["write"]
    host.draining.add_output("writes", unflushed.__len__, trio.sleep_forever)
    acked = await begin(host.nursery, host.draining.leave)
    await trio.sleep(CONFIG.drain_timeout * (1 + LAST_FLUSH_SHARE / 2))
    assert work.is_cut
    host.draining.resume()
    work.end()
    unflushed.clear()
    await host.draining.drain()
    await wait_all_tasks_blocked()
    assert (acked, host.counters, host.commands) == ([0], {}, [])


async def test_a_second_leave_waits_for_the_running_drain_and_keeps_its_deadline(
    host, autojump_clock
):
    Work(host.draining)
    first = await begin(host.nursery, host.draining.leave)
    await trio.sleep(0.9 * CONFIG.drain_timeout)
    second = await begin(host.nursery, host.draining.leave)
    assert not host.commands
    await trio.sleep(0.2 * CONFIG.drain_timeout)
    assert (first, second, host.counters["drain_cut"]) == ([1], [1], 1)


async def test_a_rejoin_does_not_undo_a_cut_that_came_before_the_drain(host, autojump_clock):
    Work(host.draining)
    host.draining.cut_short(outputs=False)
    for _ in range(2):
        assert await begin(host.nursery, host.draining.drain)
        host.draining.resume()
    assert host.counters["drain_cut"] == 2
