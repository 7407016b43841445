"""The job records that a leaving member still owes, and its last reports."""

from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests.runtime.jobs.probes import Probe
from trio_gossip._runtime.drain import Draining
from trio_gossip._runtime.jobs.drain import JobsDrain
from trio_gossip._runtime.jobs.reports import Reports


def records_output(*, is_working, unsent):
    """Return the count and the flush of the records. The flush ends as if the member stopped."""
    jobs, draining = Mock(), Mock(Draining, is_working=is_working, wait_until=AsyncMock())
    jobs.board.tables.unsent = lambda: unsent
    JobsDrain(Mock(), jobs, Mock(listeners=[]), draining)
    _, count, flush = draining.add_output.call_args.args
    return count, flush


@pytest.mark.parametrize("is_working", [True, False])
async def test_a_record_is_still_owed_after_a_flush_if_a_run_was_in_progress(is_working):
    count, flush = records_output(is_working=is_working, unsent=(unsent := []))
    await flush()
    unsent.append(1)
    assert count() == is_working


async def test_a_record_is_still_owed_after_a_flush_that_has_not_delivered_it():
    count, flush = records_output(is_working=False, unsent=[1])
    await flush()
    assert count() == 1


async def test_a_singleton_that_does_not_stop_is_cut_off_but_owes_no_record(gossip_network, caplog):
    async with gossip_network.clusters("a", drain_timeout=0.2) as (a,):
        a.add_singleton("job", work := Probe(clean_up=0.3))
        await work.begun.wait()
        await a.leave()
        await trio.sleep(0.2)
    assert "cut off unfinished work (jobs: 1)" in caplog.text


@pytest.mark.parametrize(("is_stopped", "lines"), [(False, 1), (True, 2)])
def test_further_missed_periods_are_held_back_only_while_the_member_runs(caplog, is_stopped, lines):
    reports = Reports(Mock(stopped=is_stopped), Mock())
    for period in (1, 2):
        reports.missed("job", 1, period, period, "late")
    assert len(caplog.messages) == lines
