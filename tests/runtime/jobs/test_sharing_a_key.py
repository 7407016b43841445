"""The offers of one member: which it accepts, and how several calls share a job."""

import pytest
import trio

from tests.runtime.jobs.probes import MOMENT, Probe, jobs_of, start, status
from trio_gossip import LocalProtocolError
from trio_gossip._runtime.jobs import added
from trio_gossip._runtime.jobs.calls import REPLACE_SECONDS
from trio_gossip.services._jobs.job import JobSpec


async def test_a_second_singleton_call_keeps_the_claim_of_the_first(alone, nursery):
    work = Probe()
    first = start(nursery, alone.run_while_owner, "job", work)
    await work.begun.wait()
    start(nursery, alone.run_while_owner, "job", work)
    await trio.sleep(MOMENT)
    first.cancel()
    await trio.sleep(MOMENT)
    assert work.tokens == [work.tokens[0]] * 2


async def test_a_periodic_job_waits_for_the_clean_up_of_the_singleton_that_it_replaces(alone):
    old, new = Probe(clean_up=2 * REPLACE_SECONDS), Probe()
    handle = alone.add_singleton("job", old)
    await old.begun.wait()
    handle.remove()
    alone.add_every("job", 0.1, new)
    await trio.sleep(2 * REPLACE_SECONDS + 0.2)
    assert new.tokens


async def test_a_second_periodic_call_is_refused_during_a_run_too(alone):
    alone.add_every("job", 0.1, work := Probe())
    await work.begun.wait()
    with trio.fail_after(1), pytest.raises(LocalProtocolError, match="already has a call"):
        await alone.run_every("job", 0.1, work)


async def test_the_key_of_a_singleton_that_has_returned_can_be_added_as_a_periodic_job(alone):
    await alone.run_while_owner("job", Probe(0))
    alone.add_every("job", 0.1, work := Probe())
    await trio.sleep(0.2)
    assert work.tokens


async def test_a_job_that_was_added_again_is_still_refused_a_second_time(alone):
    handle = alone.add_singleton("job", work := Probe())
    await work.begun.wait()
    handle.remove()
    alone.add_singleton("job", work)
    await trio.sleep(MOMENT)
    with pytest.raises(LocalProtocolError, match="already has the job"):
        alone.add_singleton("job", work)


async def test_only_the_jobs_that_a_member_has_count_against_its_limit(alone, monkeypatch):
    monkeypatch.setattr(added, "ROWS_MAX", 1)
    alone.add_singleton("job", Probe()).remove()
    handle = alone.add_singleton("job", Probe())
    with pytest.raises(LocalProtocolError, match="at most 1 jobs"):
        alone.add_singleton("other", Probe())
    handle.remove()
    await trio.sleep(MOMENT)
    alone.add_singleton("other", Probe())


@pytest.mark.long
async def test_a_pause_keeps_a_job_listed_as_wanted_but_not_as_offered(alone):
    with jobs_of(alone).resting(JobSpec("job")):
        await trio.sleep(MOMENT)
        assert (status(alone).is_wanted, status(alone).offers) == (True, ())


async def test_a_pause_withdraws_the_offer_of_a_call_that_has_returned(alone):
    await alone.run_while_owner("job", Probe(0))
    with jobs_of(alone).resting(JobSpec("job")):
        await trio.sleep(MOMENT)
        assert status(alone).offers == ()


async def test_a_pause_does_not_stop_another_call_of_the_job(alone, nursery):
    start(nursery, alone.run_while_owner, "job", work := Probe())
    await work.begun.wait()
    with jobs_of(alone).resting(JobSpec("job")):
        await trio.sleep(MOMENT)
    assert not work.cancelled
