"""The coordinator of a drain, with work that the test begins and ends."""

import logging

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.scripts import begin
from tests.runtime.scripted_cluster import ScriptedCluster
from tests.runtime.world import until
from trio_gossip._runtime.drain import EXEMPT_SECONDS, LAST_FLUSH_SHARE


class Work:
    """An intake with one unfinished chore."""

    def __init__(self, draining):
        self.left = 1
        self.is_cut = False
        self._draining = draining
        draining.add_intake("chores", lambda: self.left)
        draining.add_cutter(self._cut)

    def _cut(self):
        self.is_cut = True

    def end(self):
        self.left = 0
        self._draining.wake()


@pytest.fixture
async def me(nursery):
    """Return a member with one peer, which acknowledges its leave."""
    me = await ScriptedCluster.start(nursery)
    await me.meet("b")
    return me


@pytest.fixture
def draining(me):
    return me.features.draining


async def test_an_idle_member_neither_drains_nor_leaves_unasked(
    me, draining, autojump_clock, caplog
):
    with caplog.at_level(logging.INFO, "trio_gossip.drain"):
        await draining.drain()
    assert not caplog.records
    assert not me.engine.is_leaving


async def test_a_drain_alone_sends_no_leave(me, draining, autojump_clock):
    work = Work(draining)
    drained = await begin(me.nursery, draining.drain)
    work.end()
    await wait_all_tasks_blocked()
    assert drained
    assert not me.engine.is_leaving


async def test_a_cancelled_leave_is_still_sent_after_the_drain(me, draining, autojump_clock):
    work = Work(draining)
    with trio.move_on_after(1):
        await draining.leave()
    assert not me.engine.is_leaving
    work.end()
    await wait_all_tasks_blocked()
    assert me.engine.is_leaving


async def test_a_member_that_rejoins_during_its_drain_does_not_leave(me, draining, autojump_clock):
    Work(draining)
    acked = await begin(me.nursery, draining.leave)
    draining.resume()
    await wait_all_tasks_blocked()
    assert acked == [0]
    assert not me.engine.is_leaving


async def test_an_abandoned_leave_cuts_nothing_off_later(me, draining, autojump_clock):
    work = Work(draining)
    await begin(me.nursery, draining.leave)
    draining.resume()
    await trio.sleep(2 * me.config.drain_timeout)
    assert (work.is_cut, me.counters["drain_cut"], me.engine.is_leaving) == (False, 0, False)
    assert not draining.is_leaving


@pytest.mark.parametrize("is_over", [False, True])
async def test_each_leave_closes_the_intakes_and_each_rejoin_opens_them(
    me, draining, autojump_clock, is_over
):
    told = []
    draining.add_intake("chores", lambda: 0 if is_over else 1, told.append)
    for _ in range(2):
        await begin(me.nursery, draining.leave)
        draining.resume()
    assert told == [True, False, True, False]


async def test_a_drain_right_after_an_abandoned_leave_has_its_whole_time_and_sends_no_leave(
    me, draining, autojump_clock
):
    work = Work(draining)
    acked = await begin(me.nursery, draining.leave)
    await trio.sleep(0.9 * me.config.drain_timeout)

    async def rejoin_and_drain():
        draining.resume()
        await draining.drain()  # it begins before the first drain's task has ended

    drained = await begin(me.nursery, rejoin_and_drain)
    await trio.sleep(0.9 * me.config.drain_timeout)
    is_waiting = not drained
    work.end()
    await wait_all_tasks_blocked()
    assert is_waiting
    assert drained
    assert acked == [0]
    assert (work.is_cut, me.counters["drain_cut"], me.engine.is_leaving) == (False, 0, False)


async def test_a_job_whose_leave_was_abandoned_is_waited_for_again(me, draining, autojump_clock):
    Work(draining)
    await begin(me.nursery, draining.leave, "job")
    await trio.sleep(2 * EXEMPT_SECONDS)
    assert draining.exempt_jobs == {"job"}
    draining.resume()
    assert not draining.exempt_jobs


async def test_a_rejoin_does_not_call_a_final_drain_off(me, draining, autojump_clock):
    work = Work(draining)
    acked = await begin(me.nursery, draining.leave)
    draining.make_final()
    draining.resume()
    work.end()
    await until(lambda: acked)
    assert acked == [1]


async def test_a_drain_does_not_end_between_two_attempts_of_a_call(me, draining, autojump_clock):
    work = Work(draining)
    drained = await begin(me.nursery, draining.drain)
    for _ in range(30):  # trio runs the two tasks in a random order
        work.end()
        await trio.lowlevel.checkpoint()
        work.left = 1
        await wait_all_tasks_blocked()
    is_waiting = not drained
    work.end()
    assert is_waiting


async def test_an_empty_output_does_not_hide_accepted_work_of_its_kind(
    me, draining, autojump_clock
):
    Work(draining)
    draining.add_output("chores", lambda: 0, trio.lowlevel.checkpoint)
    await draining.drain()
    assert me.counters["drain_cut"] == 1


async def test_sigterm_does_not_shorten_the_drain_of_a_leave(me, draining, autojump_clock):
    work = Work(draining)
    await begin(me.nursery, draining.leave)
    finished = await begin(me.nursery, draining.finish_work)
    await trio.sleep(me.config.drain_timeout * (1 - LAST_FLUSH_SHARE / 2))
    assert not finished
    work.end()
    await wait_all_tasks_blocked()
    assert finished
    assert not work.is_cut


@pytest.mark.parametrize("signals", [1, 2])
async def test_work_that_the_interrupt_has_cancelled_is_reported_as_cut_off(
    draining, autojump_clock, caplog, signals
):
    work = Work(draining)
    for _ in range(signals):
        await draining.finish_work()
    work.end()
    await draining.drain()
    assert "cut off unfinished work (chores: 1)" in caplog.text


@pytest.mark.parametrize("how", ["timeout", "sigterm", "cut short"])
async def test_unfinished_work_is_cut_before_the_last_flush(draining, autojump_clock, how):
    work = Work(draining)
    flushes = []

    async def flush():
        flushes.append((work.is_cut, draining.is_working))

    draining.add_output("letters", lambda: 0, flush)
    if how == "sigterm":
        await draining.finish_work()
    elif how == "cut short":
        draining.cut_short(outputs=False)
    await draining.drain()
    assert flushes[-1] == (True, False)


@pytest.mark.parametrize("has_sigterm", [False, True])
@pytest.mark.parametrize(("work_share", "total_share"), [(0.25, 1), (0.95, 1.075), (9, 1.125)])
async def test_a_flush_that_hangs_gets_the_time_that_is_left_but_at_least_its_share(
    me, draining, autojump_clock, has_sigterm, work_share, total_share
):
    async def end_work():
        await trio.sleep(work_share * me.config.drain_timeout)
        work.end()

    async def flush():
        if not draining.is_working:
            await trio.sleep_forever()

    work = Work(draining)
    draining.add_output("letters", lambda: 1, flush)
    me.nursery.start_soon(end_work)
    began = trio.current_time()
    if has_sigterm:
        await draining.finish_work()
    await draining.drain()
    assert trio.current_time() - began == pytest.approx(total_share * me.config.drain_timeout)
    assert work.is_cut == (work_share > 1)


async def test_a_rejoin_during_the_last_flush_forgets_the_work_that_was_cut(
    me, draining, autojump_clock
):
    work = Work(draining)
    unflushed = ["letter"]
    draining.add_output("letters", unflushed.__len__, trio.sleep_forever)
    acked = await begin(me.nursery, draining.leave)
    await trio.sleep(me.config.drain_timeout * (1 + LAST_FLUSH_SHARE / 2))
    assert work.is_cut
    draining.resume()
    work.end()
    unflushed.clear()
    await draining.drain()
    await wait_all_tasks_blocked()
    assert (acked, me.counters["drain_cut"], me.engine.is_leaving) == ([0], 0, False)


async def test_a_second_leave_waits_for_the_running_drain_and_keeps_its_deadline(
    me, draining, autojump_clock
):
    Work(draining)
    first = await begin(me.nursery, draining.leave)
    await trio.sleep(0.9 * me.config.drain_timeout)
    second = await begin(me.nursery, draining.leave)
    assert not me.engine.is_leaving
    await trio.sleep(0.2 * me.config.drain_timeout)
    assert (first, second, me.counters["drain_cut"]) == ([1], [1], 1)


async def test_a_rejoin_does_not_undo_a_cut_that_came_before_the_drain(
    me, draining, autojump_clock
):
    Work(draining)
    draining.cut_short(outputs=False)
    for _ in range(2):
        assert await begin(me.nursery, draining.drain)
        draining.resume()
    assert me.counters["drain_cut"] == 2
