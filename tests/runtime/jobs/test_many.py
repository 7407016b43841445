"""A member with many jobs. These tests count work, and measure no time."""

from collections import Counter
from datetime import datetime
from unittest import mock

import pytest
import trio
from cronsim import CronSim

from tests.drivers import driver_of
from trio_gossip import current_job
from trio_gossip._runtime.jobs import calls, cron
from trio_gossip._runtime.jobs.pace import KEEP_SECONDS
from trio_gossip.services._jobs import service
from trio_gossip.services._jobs.board import Board
from trio_gossip.services._jobs.periodic import PeriodicDuty

LEAD = 8
"""Seconds until the jobs are due."""


@pytest.fixture
def few_places(monkeypatch):
    """Make ten jobs count as many."""
    monkeypatch.setattr(calls, "PLACES_MAX", 2)
    monkeypatch.setattr(service, "DECISIONS_MAX", 2)
    monkeypatch.setattr(service, "ROWS_BY_STREAM", 1)


def add_jobs(network, members, count, function=trio.lowlevel.checkpoint):
    network.set_date(datetime.fromisoformat(f"2030-01-01 02:59:{60 - LEAD}Z"))
    return [
        member.add_cron(f"tenant-{number}", "0 0 3 * * *", function)
        for member in members
        for number in range(count)
    ]


def board_of(member):
    return driver_of(member).features.jobs.board


def announced(member):
    return sum(job.is_busy for job in board_of(member).running)


class Passes(trio.abc.Instrument):
    """The number of passes of trio's loop. Only between them does a member read its sockets."""

    count = 0

    def before_io_wait(self, timeout):
        self.count += 1


@pytest.mark.long
async def test_the_work_between_two_looks_at_the_sockets_is_bounded(gossip_network, monkeypatch):
    places = 16
    monkeypatch.setattr(calls, "PLACES_MAX", places)
    passes, work = Passes(), Counter()

    def count(owner, name):
        method = getattr(owner, name)

        def counted(*args):
            work[name, passes.count] += 1
            return method(*args)

        monkeypatch.setattr(owner, name, counted)

    count(Board, "offer")
    count(PeriodicDuty, "advance")
    count(PeriodicDuty, "begin")
    trio.lowlevel.add_instrument(passes)
    async with gossip_network.clusters("a") as members:
        add_jobs(gossip_network, members, 3 * places)
        await gossip_network.run_for(LEAD + 1)
    assert sum(n for (name, _), n in work.items() if name == "begin") == 3 * places
    assert max(work.values()) <= places + 1


@pytest.mark.long
@pytest.mark.usefixtures("few_places")
async def test_the_first_runs_start_before_the_others_are_announced(gossip_network):
    begun = []

    async def work():
        marks = [record.mark.period for record in board_of(members[0]).records.held.values()]
        begun.append((current_job().key, marks.count(round(1e6 * current_job().period))))
        await trio.sleep(60)  # a running function holds up no other

    async with gossip_network.clusters(*"abc", store="gossip.db") as members:
        add_jobs(gossip_network, members, 18, work)
        await gossip_network.run_for(LEAD + 1)
    assert len(begun) == len(dict(begun)) == 18
    assert begun[0][1] <= 2 * len(members)


@pytest.mark.long
@pytest.mark.usefixtures("few_places")
async def test_a_job_that_waits_for_a_peer_gives_way_and_then_runs_first(gossip_network, three):
    begun = []

    async def work():
        begun.append(current_job().key)

    add_jobs(gossip_network, three[:1], 10, work)
    await gossip_network.run_for(LEAD - 0.1)
    with mock.patch.object(board_of(three[0]).peer_counts, "acknowledged", return_value=[]):
        await gossip_network.run_for(1)
        assert announced(three[0]) == 2
        await gossip_network.run_for(KEEP_SECONDS)
        waiting = {job.spec.key for job in board_of(three[0]).running if job.is_busy}
    driver_of(three[0]).features.jobs.wake()
    await gossip_network.run_for(1)
    assert len(waiting) == 4
    assert set(begun[:4]) == waiting
    assert len(begun) == 10


@pytest.mark.long
@pytest.mark.usefixtures("few_places")
async def test_removed_jobs_leave_their_places(gossip_network, three):
    handles = add_jobs(gossip_network, three[:1], 10)
    await gossip_network.run_for(LEAD - 0.1)
    with mock.patch.object(board_of(three[0]).peer_counts, "acknowledged", return_value=[]):
        await gossip_network.run_for(1)
        for handle in handles:
            handle.remove()
        await gossip_network.run_for(1)
    assert driver_of(three[0]).features.jobs._lines[PeriodicDuty].value == 2


@pytest.mark.long
@pytest.mark.usefixtures("few_places")
async def test_a_job_can_be_triggered_while_it_waits_to_be_offered(gossip_network, three):
    begun = []

    async def work():
        begun.append(current_job().key)

    add_jobs(gossip_network, three[:1], 30, work)
    await trio.lowlevel.checkpoint()
    three[0].add_every("last", 86_400, work)
    await three[0].trigger_job("last")
    assert begun == ["last"]


@pytest.mark.long
@pytest.mark.usefixtures("few_places")
async def test_slow_streams_move_no_job(gossip_network, three):
    add_jobs(gossip_network, three, 30)
    await gossip_network.run_for(LEAD - 0.1)
    before = [set(board_of(each).running) for each in three]
    with gossip_network.firewall(datagrams=True):
        await gossip_network.run_for(1)
    await gossip_network.run_for(5)
    assert [set(board_of(each).running) for each in three] == before


@pytest.mark.long
@pytest.mark.usefixtures("few_places")
async def test_a_busy_member_that_needs_relays_still_passes_its_jobs_on(gossip_network):
    async with gossip_network.clusters(*"abcd") as members:
        for member in members:
            for number in range(20):
                member.add_every(f"tenant-{number}", 5, trio.lowlevel.checkpoint)
        await gossip_network.run_for(LEAD)
        assert board_of(members[0]).running
        with gossip_network.cut("a", "b"), gossip_network.cut("a", "c"):
            await gossip_network.run_for(20)
            assert not board_of(members[0]).running


@pytest.mark.long
async def test_jobs_with_one_expression_share_its_evaluation(gossip_network):
    async with gossip_network.clusters("a") as members:
        with mock.patch.object(cron, "CronSim", wraps=CronSim) as evaluate:
            add_jobs(gossip_network, members, 50)
            await gossip_network.run_for(LEAD + 1)
    assert evaluate.call_count < 25


@pytest.mark.parametrize(("count", "warnings"), [(5, 0), (6, 1), (10, 1)])
async def test_many_jobs_get_one_warning(gossip_network, monkeypatch, caplog, count, warnings):
    monkeypatch.setattr(calls, "MANY_JOBS", 5)
    async with gossip_network.clusters("a") as members:
        add_jobs(gossip_network, members, count)
        await gossip_network.run_for(1)
    assert caplog.text.count("this member has more than 5 jobs") == warnings
