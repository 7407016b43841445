"""How a member's thread starts and ends, and what the drain is told on the way."""

import asyncio
import threading
from contextlib import asynccontextmanager, closing, suppress
from unittest.mock import Mock, call

import pytest
import trio

from tests.api.blocking.stand_ins import PATIENCE, IdleMember, run_of_job
from trio_gossip import BlockingCluster, ClusterStoppedError, Replies
from trio_gossip._api.blocking import thread as thread_module
from trio_gossip._api.blocking.backends import ThreadBackend
from trio_gossip._api.blocking.calls import AskAllBlock
from trio_gossip._api.blocking.start import open_under_asyncio
from trio_gossip._api.blocking.thread import ClusterThread
from trio_gossip._runtime.jobs.run import as_current


@pytest.fixture
def member():
    return IdleMember()


@pytest.fixture
def unstarted(monkeypatch):
    """Keep the threads of new members from starting, and return the list of those threads."""
    threads = []
    monkeypatch.setattr(thread_module, "start_in_empty_context", threads.append)
    return threads


@asynccontextmanager
async def never_open(is_starting):
    is_starting.set()
    await trio.sleep_forever()
    yield


def test_a_member_that_is_ended_before_its_thread_runs_stops(unstarted):
    thread = ClusterThread(lambda: never_open(threading.Event()))
    thread.end()
    unstarted.pop().start()
    assert isinstance(thread.ready.exception(PATIENCE), ClusterStoppedError)
    thread.finish()


def test_a_member_that_is_ended_while_it_starts_stops():
    is_starting = threading.Event()
    thread = ClusterThread(lambda: never_open(is_starting))
    assert is_starting.wait(PATIENCE)
    thread.end()
    assert isinstance(thread.ready.exception(PATIENCE), ClusterStoppedError)
    thread.finish()


def test_no_new_user_gets_a_member_whose_last_block_has_ended(member):
    with member.in_thread() as thread:
        thread.enter_block()
        thread.enter_block()
        assert not thread.leave_block()
        assert thread.add_user()
        assert thread.leave_block()
        assert not thread.add_user()


def test_a_member_that_stops_outside_a_turn_is_logged_and_gets_no_new_user(member, caplog):
    @asynccontextmanager
    async def open_and_fail():
        with trio.CancelScope() as scope:
            scope.cancel()
            yield member.cluster
        raise ClusterStoppedError("the cause")

    thread = ClusterThread(open_and_fail)
    assert isinstance(thread.ended.exception(PATIENCE), ClusterStoppedError)
    assert not thread.add_user()
    thread.finish()
    assert "the cause" in caplog.text


@pytest.mark.parametrize(
    ("error", "ending"), [(None, "left"), (SystemExit, "left"), (ValueError, "failed")]
)
def test_only_an_error_in_its_block_makes_a_member_look_failed(member, error, ending):
    with member.in_thread() as thread:
        cluster = BlockingCluster(thread, member.cluster, ThreadBackend())
        with suppress(SystemExit, ValueError), cluster:
            if error is not None:
                raise error
        assert member.ending == ending


def test_the_thread_that_has_waited_for_the_end_cleans_up(member):
    cleaners = []
    with member.in_thread(on_joined=lambda: cleaners.append(threading.current_thread())):
        pass
    assert cleaners == [threading.current_thread()]


def test_a_forked_child_neither_uses_nor_waits_for_the_thread_of_its_parent(member, unstarted):
    thread = ClusterThread(member.open)  # as in a child, its thread does not run
    thread_module.running.discard(thread)
    thread.mark_forked()
    with pytest.raises(RuntimeError, match="parent process"):
        thread.check_process()
    thread.finish()


# -- the drain ----------------------------------------------------------------------------


def test_the_drain_does_not_wait_for_the_job_that_closes_its_member(member):
    with member.in_thread() as thread, as_current(run_of_job(is_singleton=False)):
        BlockingCluster(thread, member.cluster, ThreadBackend()).close()
    member.draining.leave.assert_called_once_with("report")


@pytest.mark.parametrize(("loop", "exempt"), [(None, "report"), (Mock(), None)])
def test_a_signal_exempts_the_singleton_that_it_interrupts_unless_that_is_a_task(
    member, loop, exempt
):
    with member.in_thread(loop=loop) as thread, as_current(run_of_job(is_singleton=True)):
        thread.finish_work().result(PATIENCE)
    member.draining.finish_work.assert_awaited_once_with(exempt)


@pytest.mark.parametrize(("is_running", "cuts"), [(True, []), (False, [call(outputs=False)])])
def test_the_exit_waits_for_handlers_unless_their_loop_has_stopped(member, is_running, cuts):
    with member.in_thread(loop=Mock(is_running=lambda: is_running)) as thread:
        thread.finish_at_exit()
    assert member.draining.cut_short.call_args_list == cuts


# -- blocks -------------------------------------------------------------------------------


def test_a_cancellation_of_the_program_outlasts_the_block_of_its_member(member):
    async def main():
        task = asyncio.current_task()
        with pytest.raises(asyncio.CancelledError):  # noqa: PT012 - it has to pass the block
            async with open_under_asyncio(member.open):
                task.cancel()
                await asyncio.Event().wait()
        assert task.cancelling() == 1
        assert member.ending == "left"

    asyncio.run(main())


def test_a_task_that_is_closed_after_its_loop_has_stopped_ends_its_member(member):
    entered = asyncio.Event()

    async def main():
        async with open_under_asyncio(member.open):
            entered.set()
            await asyncio.Event().wait()

    with closing(asyncio.new_event_loop()) as loop:
        task = loop.create_task(main())
        loop.run_until_complete(entered.wait())
        task.get_coro().close()  # as the garbage collector does
        assert member.has_ended.wait(PATIENCE)
        task.cancel()
        loop.run_until_complete(asyncio.gather(task, return_exceptions=True))


def test_an_ask_all_that_fails_at_its_start_raises_at_its_block(member):
    @asynccontextmanager
    async def refuse():
        raise ValueError("no such tag")
        yield

    with member.in_thread() as thread:
        block = AskAllBlock(thread, refuse(), ThreadBackend(), None, list)
        with pytest.raises(ValueError, match="no such tag"), block:
            pass


def test_an_ask_all_that_ends_normally_logs_nothing(member, caplog):
    @asynccontextmanager
    async def ask_nobody():
        yield Replies([])

    with member.in_thread() as thread:
        block = AskAllBlock(thread, ask_nobody(), ThreadBackend(), None, id)
        with block:
            pass
    assert not caplog.records
