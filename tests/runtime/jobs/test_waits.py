"""What a call waits for: the store, the member's readiness, and its place among many jobs."""

from collections import Counter
from unittest.mock import patch

import pytest
import trio

from tests.runtime.jobs.probes import MOMENT, Probe, jobs_of, readiness_of, start
from trio_gossip import current_job
from trio_gossip._runtime.jobs import calls, pace
from trio_gossip._runtime.readiness import Hold
from trio_gossip.services._jobs.board import Board
from trio_gossip.services._jobs.periodic import PeriodicDuty

PLACES = 2


def slow_store(member):
    """Make each save of a member's records wait for the event that is returned."""
    saved = trio.Event()
    jobs_of(member).save = saved.wait
    return saved


@pytest.mark.long
async def test_a_period_runs_only_once_it_is_stored(alone):
    saved = slow_store(alone)
    alone.add_every("job", 0.1, work := Probe())
    await trio.sleep(0.2)
    assert not work.tokens
    saved.set()
    await trio.sleep(MOMENT)
    assert work.tokens


@pytest.mark.long
@pytest.mark.parametrize("loss", ["revoked", "stopped"])
async def test_a_period_does_not_run_if_its_runner_has_lost_the_job_during_the_save(
    gossip_network, alone, nursery, loss
):
    saved = slow_store(alone)
    start(nursery, alone.run_every, "job", 0.1, work := Probe())
    await trio.sleep(0.2)
    if loss == "revoked":
        readiness_of(alone).set(Hold.HUNG, "hung")
        await trio.sleep(MOMENT)  # the board revokes the job in a task of its own
    else:
        await gossip_network.crash(alone)
    saved.set()
    await trio.sleep(MOMENT)
    assert not work.tokens


@pytest.mark.long
async def test_a_singleton_does_not_wait_for_the_store(alone):
    slow_store(alone)
    with trio.fail_after(1):
        await alone.run_while_owner("job", Probe(0))


@pytest.mark.parametrize(
    ("method", "hold"),
    [("run_once", Hold.STATE), ("run_once", Hold.LEAVING), ("run_while_owner", Hold.STATE)],
)
async def test_a_call_whose_function_has_returned_does_not_wait_for_readiness(alone, method, hold):
    async def migrate():
        readiness_of(alone).set(hold, "held")

    with trio.move_on_after(MOMENT) as waiting:
        await getattr(alone, method)("job", migrate)
    assert not waiting.cancelled_caught


@pytest.mark.parametrize("patience", [1.0, 1.1, 1.3])
async def test_an_obstacle_is_reported_just_within_the_patience(gossip_network, caplog, patience):
    async with gossip_network.clusters("a", job_patience=patience) as (a,):
        a.add_singleton("job", Probe(), tag="role=worker")
        await trio.sleep(0.95 * patience)
        assert caplog.messages == []
        await trio.sleep(0.06 * patience)
        assert "no member runs 'job'" in caplog.text


async def test_a_call_that_ends_after_its_member_has_left_leaves_no_job_behind(alone, nursery):
    call = start(nursery, alone.run_while_owner, "job", work := Probe())
    await work.begun.wait()
    await alone.leave()
    call.cancel()
    await trio.sleep(MOMENT)
    assert alone.jobs() == []


# -- many jobs ----------------------------------------------------------------------------


@pytest.fixture
def _few_places(monkeypatch):
    monkeypatch.setattr(calls, "PLACES_MAX", PLACES)


class Passes(trio.abc.Instrument):
    """The calls of a method in each pass of trio's loop. Sockets are read only between passes."""

    def __init__(self, monkeypatch, owner, name):
        self.number, self.calls = 0, Counter()
        method = getattr(owner, name)

        def counted(*args):
            self.calls[self.number] += 1
            return method(*args)

        monkeypatch.setattr(owner, name, counted)
        trio.lowlevel.add_instrument(self)

    def before_io_wait(self, timeout):
        self.number += 1


def add_jobs(member, count, function, seconds=0.5):
    for number in range(count):
        member.add_every(str(number), seconds, function)


@pytest.mark.long
@pytest.mark.usefixtures("_few_places")
async def test_many_jobs_are_offered_and_started_a_few_at_a_time(gossip_network, monkeypatch):
    offers = Passes(monkeypatch, Board, "offer")
    runs = Passes(monkeypatch, PeriodicDuty, "begin")
    async with gossip_network.clusters("a") as (a,):
        add_jobs(a, 10, work := Probe())
        await trio.sleep(0.5 + MOMENT)
    assert len(work.tokens) == 10
    assert max(offers.calls.values()) <= PLACES + 1
    assert max(runs.calls.values()) <= PLACES


@pytest.mark.long
@pytest.mark.usefixtures("_few_places")
async def test_an_idle_job_does_not_keep_its_place_from_a_job_that_is_to_run(alone):
    add_jobs(alone, 3 * PLACES, Probe(), seconds=86_400)
    await trio.sleep(MOMENT)
    alone.add_every("job", 0.1, work := Probe())
    await trio.sleep(0.2)
    assert work.tokens


@pytest.mark.long
@pytest.mark.usefixtures("_few_places")
async def test_a_job_whose_record_awaits_acknowledgement_keeps_its_place_and_never_waits_in_line(
    gossip_network, alone, monkeypatch
):
    monkeypatch.setattr(pace, "KEEP_SECONDS", 0.1)
    begun = []

    async def work():
        begun.append(current_job().key)

    def announced():
        return {status.key for status in alone.jobs() if not status.is_idle}

    add_jobs(alone, 8, work)
    await trio.sleep(MOMENT)
    await trio.sleep(alone.jobs()[0].next_due - gossip_network.date.timestamp() - 0.01)
    with patch.object(jobs_of(alone).board.peer_counts, "acknowledged", return_value=[]):
        await trio.sleep(0.06)
        assert len(announced()) == PLACES
        await trio.sleep(0.1)
        waiting = announced()
    jobs_of(alone).wake()
    await trio.sleep(MOMENT)
    assert len(waiting) == 2 * PLACES
    assert set(begun[: len(waiting)]) == waiting
