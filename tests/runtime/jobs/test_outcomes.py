"""How a run's end is recorded and passed on: errors, timeouts, and threads that go on."""

from concurrent.futures import Future
from itertools import pairwise
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from tests.runtime.jobs.counting import counted
from tests.runtime.jobs.probes import (
    MOMENT,
    Probe,
    jobs_of,
    outlive_cancellation,
    readiness_of,
    start,
    status,
)
from trio_gossip import current_job
from trio_gossip._runtime.jobs import added
from trio_gossip._runtime.jobs.calls import SIGNAL_SECONDS, THREAD_SECONDS
from trio_gossip._runtime.jobs.function import JobFunction
from trio_gossip._runtime.readiness import Hold
from trio_gossip._runtime.tracing import TRACING


async def test_a_singleton_that_raises_as_it_is_stopped_tells_its_caller_and_the_cluster(alone):
    async def consume():
        try:
            readiness_of(alone).set_leaving(True)
            await trio.sleep_forever()
        finally:
            raise ConnectionError

    with trio.fail_after(1), pytest.raises(ConnectionError):
        await alone.run_while_owner("job", consume)
    assert (status(alone).last_outcome, status(alone).failures) == ("raised", 1)


@pytest.mark.long
@pytest.mark.parametrize(("again", "outcome"), [(True, "interrupted"), (False, "raised")])
async def test_only_a_run_with_again_waits_to_see_whether_a_signal_has_caused_its_error(
    alone, again, outcome
):
    raised = trio.Event()

    async def report():
        raised.set()
        raise ConnectionError

    alone.add_every("job", 0.1, report, again=again)
    await raised.wait()
    await trio.testing.wait_all_tasks_blocked()
    assert status(alone).last_outcome == (None if again else "raised")
    await trio.sleep(SIGNAL_SECONDS / 2)
    readiness_of(alone).set_leaving(True)
    await trio.sleep(SIGNAL_SECONDS)
    assert status(alone).last_outcome == outcome


async def test_a_run_that_raises_on_a_leaving_member_does_not_delay_the_leave(alone):
    raised = trio.Event()

    async def report():
        readiness_of(alone).set_leaving(True)
        raised.set()
        raise ConnectionError

    alone.add_every("job", 0.1, report, again=True)
    await raised.wait()
    await trio.testing.wait_all_tasks_blocked()
    assert status(alone).last_outcome == "interrupted"


@pytest.mark.long
@pytest.mark.parametrize("is_stopping", [False, True])
async def test_a_run_times_out_unless_it_is_stopping_already(alone, is_stopping):
    alone.add_every("job", 0.1, work := Probe(clean_up=0.05), timeout=0.04)
    await work.begun.wait()
    await trio.sleep(0.02)
    assert not work.cancelled
    if is_stopping:
        (job,) = jobs_of(alone).runs
        jobs_of(alone).stop(job)
    await trio.sleep(0.075)
    assert counted("job_timed_out", alone) == (not is_stopping)


async def test_a_run_that_finishes_after_its_timeout_has_succeeded(alone):
    async def migrate():
        with trio.CancelScope(shield=True):
            await trio.sleep(0.2)

    await alone.run_once("job", migrate, timeout=0.1, attempts=2)
    assert status(alone).last_outcome == "succeeded"


async def test_a_thread_that_ends_soon_after_its_timeout_costs_no_handover(alone):
    thread, tokens = Future(), []

    async def report():
        tokens.append(current_job().token)
        await outlive_cancellation(alone, thread)

    alone.add_every("job", 0.1, report, timeout=0.05)
    await trio.sleep(0.2)
    thread.set_result(None)
    await trio.sleep(0.2)
    assert len(tokens) > 1
    assert len(set(tokens)) == 1


async def test_a_once_only_job_gives_up_on_its_thread_and_is_not_offered_until_that_ends(
    alone, nursery
):
    thread = Future()
    options = {"timeout": 0.1, "attempts": 2}
    start(nursery, alone.run_once, "job", outlive_cancellation, alone, thread, **options)
    await trio.sleep(THREAD_SECONDS + 2)
    assert (status(alone).runners, status(alone).offers) == ({}, ())
    thread.set_result(None)
    await trio.sleep(MOMENT)
    assert status(alone).offers == ("a",)


@pytest.mark.long
async def test_another_member_takes_over_from_a_thread_that_outlasts_its_timeout(two):
    owner, other = two
    owner.add_every("job", 0.5, outlive_cancellation, owner, Future(), timeout=0.1)
    other.add_every("job", 0.5, work := Probe())
    await trio.sleep(2)
    assert work.tokens


@pytest.mark.long
async def test_a_hung_loop_keeps_a_period_that_is_at_work_but_no_singleton(alone):
    alone.add_every("report", 0.1, report := Probe())
    alone.add_singleton("consume", consume := Probe())
    await report.begun.wait()
    readiness_of(alone).set(Hold.HUNG, "hung")
    await trio.sleep(MOMENT)
    assert (report.cancelled, consume.cancelled) == (0, 1)


async def test_a_hung_loop_gives_up_a_period_whose_function_it_has_not_called(alone):
    hung = Probe()
    function = JobFunction(Probe(), (), jobs_of(alone).threads, in_loop=lambda _: hung())
    alone.add_every("job", 0.1, function)
    await hung.begun.wait()
    readiness_of(alone).set(Hold.HUNG, "hung")
    await trio.sleep(MOMENT)
    assert hung.cancelled


@pytest.mark.long
async def test_the_pauses_of_an_added_singleton_grow_until_it_has_run_for_a_while(
    alone, monkeypatch
):
    monkeypatch.setattr(added, "RECOVERED_SECONDS", 0.1)
    monkeypatch.setattr(added, "retry_pause", lambda failures: failures / 10)
    starts = []

    async def consume():
        starts.append(trio.current_time())
        await trio.sleep(0.2 if len(starts) == 3 else 0)
        raise ConnectionError

    alone.add_singleton("job", consume)
    await trio.sleep(0.65)
    assert [round(later - earlier, 1) for earlier, later in pairwise(starts)] == [0.1, 0.2, 0.3]


async def test_an_added_singleton_is_not_called_again_after_an_error_that_is_no_exception(
    gossip_network,
):
    class Abort(BaseException):
        pass

    async def consume():
        raise Abort

    async def main():
        async with gossip_network.clusters("a") as (a,):
            a.add_singleton("job", consume)
            await trio.sleep(MOMENT)

    with pytest.RaisesGroup(Abort, allow_unwrapped=True, flatten_subgroups=True):
        await main()


async def test_ctrl_c_in_an_added_job_ends_the_run_and_leaves_the_member_able_to_leave(
    alone, monkeypatch
):
    monkeypatch.setattr(added, "is_shared_interrupt", lambda error: error is interrupt)
    interrupt = KeyboardInterrupt()

    async def consume():
        raise interrupt

    alone.add_singleton("job", consume)
    await trio.sleep(MOMENT)
    assert status(alone).is_wanted
    await alone.leave()


@pytest.mark.long
async def test_a_singleton_has_no_span_because_that_would_never_end(alone, monkeypatch):
    monkeypatch.setattr(TRACING, "tracer", tracer := Mock())
    await alone.run_while_owner("consume", Probe(0))
    await alone.run_once("migrate", Probe(0))
    tracer.start_job.assert_called_once_with("migrate", "a", None)
