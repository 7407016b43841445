"""A job that moves between two members: its last writes, its returns and its triggers."""

import math
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests.runtime.jobs.counting import counted
from tests.runtime.jobs.probes import MOMENT, Probe, readiness_of, start, status
from trio_gossip import JobFailedError
from trio_gossip._runtime.jobs import writes
from trio_gossip._runtime.readiness import Hold


class Flushes:
    """A stand-in for the delivery of writes, which lasts until ``done`` is set."""

    def __init__(self):
        self.names, self.done = [], trio.Event()

    async def __call__(self, host, name, pauses, limiter):
        self.names.append(name)
        await self.done.wait()
        return True


@pytest.fixture
def flushes(monkeypatch):
    monkeypatch.setattr(writes, "hand_writes_to", flushes := Flushes())
    return flushes


async def run_with_standby(owner, other):
    """Return the handle of a singleton that runs on ``owner``, and the function of ``other``."""
    handle = owner.add_singleton("job", work := Probe())
    await work.begun.wait()
    other.add_singleton("job", standby := Probe())
    await trio.sleep(MOMENT)
    return handle, standby


@pytest.mark.long
async def test_the_next_runner_starts_only_once_it_has_the_last_writes(two, flushes):
    owner, other = two
    handle, standby = await run_with_standby(owner, other)
    owner.shared.set("cursor", b"1")
    handle.remove()
    await trio.sleep(MOMENT)
    assert (flushes.names, standby.tokens) == ([other.local.name], [])
    flushes.done.set()
    await trio.sleep(MOMENT)
    assert standby.tokens


@pytest.mark.long
async def test_a_handover_without_recent_writes_waits_for_no_flush(two, flushes):
    handle, standby = await run_with_standby(*two)
    handle.remove()
    await trio.sleep(MOMENT)
    assert (flushes.names, len(standby.tokens)) == ([], 1)


@pytest.mark.long
async def test_a_revoked_job_is_released_without_a_flush(two, flushes):
    owner, other = two
    await run_with_standby(owner, other)
    owner.shared.set("cursor", b"1")
    readiness_of(owner).set(Hold.HUNG, "hung")
    await trio.sleep(MOMENT)
    assert flushes.names == []


@pytest.mark.long
async def test_a_call_ends_quietly_when_its_member_stops_with_unsent_writes(
    gossip_network, two, nursery, flushes
):
    owner, other = two
    start(nursery, owner.run_while_owner, "job", Probe())
    other.add_singleton("job", Probe())
    await trio.sleep(MOMENT)
    owner.shared.set("cursor", b"1")
    await gossip_network.crash(owner)
    await trio.sleep(MOMENT)
    assert flushes.names == []


@pytest.mark.long
@pytest.mark.parametrize("succeeds", [True, False])
async def test_a_call_that_only_waits_gets_no_handover(two, nursery, flushes, succeeds):
    worker, waiter = two
    worker.update_tags({"role": "worker"})
    start(nursery, waiter.run_once, "job", Probe(), tag="role=worker")
    work = Probe(MOMENT if succeeds else 60)
    call = start(nursery, worker.run_once, "job", work, tag="role=worker")
    await work.begun.wait()
    worker.shared.set("schema", b"7")
    await trio.sleep(2 * MOMENT)
    call.cancel()
    await trio.sleep(MOMENT)
    assert flushes.names == []
    flushes.done.set()


@pytest.mark.long
async def test_a_singleton_with_the_key_of_a_finished_job_flushes_only_to_its_successors(
    two, flushes
):
    worker, waiter = two
    worker.update_tags({"role": "worker"})
    await worker.run_once("job", Probe(0), tag="role=worker")
    waiter.add_singleton("job", Probe(), tag="role=worker")
    handle = worker.add_singleton("job", Probe(), tag="role=worker")
    await trio.sleep(MOMENT)
    worker.shared.set("cursor", b"1")
    handle.remove()
    await trio.sleep(MOMENT)
    assert flushes.names == []


async def test_jobs_that_move_together_share_their_exchanges(monkeypatch, autojump_clock):
    async def hand_over(*_):
        await trio.sleep(MOMENT)
        return True

    monkeypatch.setattr(writes, "hand_writes_to", exchange := AsyncMock(side_effect=hand_over))
    flusher = writes.HandoverWrites(Mock(), Mock())
    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(flusher.flush, lambda: ["b"])
    assert exchange.await_count == 1


@pytest.mark.parametrize(("silent", "is_confirmed"), [("first", False), ("second", True)])
async def test_a_flush_fails_only_if_the_first_successor_is_silent(
    monkeypatch, autojump_clock, silent, is_confirmed
):
    async def hand_over(_host, name, _pauses, _limiter):
        await trio.sleep(math.inf if name == silent else 0)
        return True

    monkeypatch.setattr(writes, "hand_writes_to", hand_over)
    flusher = writes.HandoverWrites(Mock(), Mock())
    assert await flusher.flush(lambda: ["first", "second"]) == is_confirmed


@pytest.mark.long
async def test_a_higher_ranked_member_lets_a_period_finish(two):
    owner, other = two
    other.add_every("job", 0.1, work := Probe())
    await work.begun.wait()
    owner.add_every("job", 0.1, Probe())
    await trio.sleep(MOMENT)
    assert not work.cancelled


@pytest.mark.long
async def test_a_second_runner_cancels_only_the_singleton_job_that_is_stopping_and_not_the_other(
    gossip_network,
):
    async with gossip_network.clusters("a") as (a,), gossip_network.clusters("b") as (b,):
        for member in (a, b):
            member.add_singleton("job", Probe(clean_up=MOMENT))
        await trio.sleep(MOMENT)
        await a.join(["b"])
        await trio.sleep(4 * MOMENT)
        (owner,) = a.owners("job")
        assert list(status(a).runners) == [owner.name]
        assert counted("job_stopped", gossip_network.cluster_of(owner.name)) == 0


# -- the return of a substitute -----------------------------------------------------------


@pytest.mark.long
async def test_a_substitute_that_has_seen_another_owner_keeps_waiting(two):
    _, other = two

    async def while_owner():
        other.owners("job")

    with trio.move_on_after(2 * MOMENT) as waiting:
        await other.run_while_owner("job", while_owner)
    assert waiting.cancelled_caught


@pytest.mark.long
async def test_a_substitute_that_has_handed_over_runs_again_when_the_owner_withdraws(two):
    owner, other = two
    other.add_singleton("job", substitute := Probe())
    await substitute.begun.wait()
    handle = owner.add_singleton("job", work := Probe())
    await work.begun.wait()
    handle.remove()
    await trio.sleep(MOMENT)
    assert len(substitute.tokens) == 2


@pytest.mark.long
@pytest.mark.parametrize("cause", [None, "checks owners", "is stopped"])
async def test_the_owner_runs_a_job_from_which_a_substitute_may_have_returned_early(two, cause):
    owner, other = two

    async def substitute():
        if cause == "checks owners":
            other.owners("job", 2)
        elif cause == "is stopped":
            readiness_of(other).set_leaving(True)
            with trio.CancelScope(shield=True):
                await trio.sleep(MOMENT)
            readiness_of(other).set_leaving(False)

    await other.run_while_owner("job", substitute)
    await trio.sleep(MOMENT)
    owner.add_singleton("job", work := Probe())
    await trio.sleep(MOMENT)
    assert bool(work.tokens) == (cause is not None)


# -- triggers -----------------------------------------------------------------------------


@pytest.mark.long
async def test_a_trigger_that_waits_on_a_runner_that_stops_runs_on_the_next_one(two, nursery):
    owner, other = two
    handle = owner.add_every("job", 3600, first := Probe())
    other.add_every("job", 3600, second := Probe(0))
    await trio.sleep(MOMENT)
    busy = start(nursery, other.trigger_job, "job")
    await first.begun.wait()
    busy.cancel()
    start(nursery, other.trigger_job, "job")
    await trio.sleep(MOMENT)
    handle.remove()
    await trio.sleep(3 * MOMENT)
    assert len(second.tokens) == 1


@pytest.mark.long
async def test_a_trigger_during_the_flush_of_a_removed_job_runs_on_the_next_runner(
    two, nursery, flushes
):
    owner, other = two
    handle = owner.add_every("job", 3600, Probe())
    other.add_every("job", 3600, second := Probe(0))
    await trio.sleep(MOMENT)
    owner.shared.set("cursor", b"1")
    handle.remove()
    start(nursery, other.trigger_job, "job")
    await trio.sleep(MOMENT)
    flushes.done.set()
    await trio.sleep(3 * MOMENT)
    assert len(second.tokens) == 1


async def test_a_trigger_gives_up_on_a_job_that_has_no_runner(alone):
    alone.add_every("job", 3600, Probe(), tag="role=worker")
    with pytest.raises(JobFailedError, match="has no runner"):
        await alone.trigger_job("job")
