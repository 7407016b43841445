"""When a blocking call that offers a job returns, raises, or stays on offer."""

from contextlib import suppress
from functools import partial
from unittest.mock import Mock

import pytest
import trio

from tests.api.blocking.stand_ins import PATIENCE, IdleMember, run_of_job
from trio_gossip import current_job
from trio_gossip._api.blocking.thread_job import ThreadJob
from trio_gossip._runtime.jobs.run import as_current


@pytest.fixture
def thread():
    with IdleMember().in_thread() as thread:
        yield thread


def wait(start):
    return start().future.result(PATIENCE)


def serve(thread, runs, function):
    """Offer a job that gets these runs, and then ends."""

    async def offer(delegate):
        for run in runs:
            with as_current(run), suppress(ValueError):
                await delegate()

    return ThreadJob(partial(thread.start, offer)).serve(wait, function)


def test_a_job_that_another_member_has_done_returns_without_a_run(thread):
    function = Mock()
    assert serve(thread, [], function) is None
    function.assert_not_called()


def test_a_periodic_job_stays_on_offer_after_an_error_and_after_a_result(thread):
    function = Mock(side_effect=[ValueError, "first", "second"])
    assert serve(thread, [run_of_job(is_singleton=False) for _ in range(3)], function) is None
    assert function.call_count == 3


def test_the_error_of_a_singleton_reaches_its_caller(thread):
    with pytest.raises(ValueError, match="broken"):
        serve(thread, [run_of_job(is_singleton=True)], Mock(side_effect=ValueError("broken")))


def test_a_singleton_that_returns_because_it_was_told_to_stop_runs_again(thread):
    runs = [run_of_job(is_singleton=True) for _ in range(2)]
    runs[0].stopping.set()
    result = serve(thread, runs, lambda: "stopped" if current_job().is_stopping else "done")
    assert result == "done"


def test_a_thread_that_takes_its_run_after_the_offer_has_ended_still_returns(thread):
    run = run_of_job(is_singleton=False)

    async def offer_and_give_up(delegate):
        run.thread_scope.cancel()
        with as_current(run), trio.move_on_after(0):
            await delegate()

    def start(delegate):
        calls.append(thread.start(offer_and_give_up, delegate))
        return calls[0]

    calls = []
    job = ThreadJob(start)
    calls[0].future.result(PATIENCE)  # the member does not wait for the thread
    thread.call(list)  # and has run the callbacks of that future
    assert job.serve(wait, list) is None
