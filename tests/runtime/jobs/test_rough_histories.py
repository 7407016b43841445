"""Histories of jobs and of start-up report each job that has run twice, and no other."""

from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.finding import boots, histories
from tests.runtime.jobs import rough
from tests.runtime.jobs.ledger import JobLedger, Kind, let_clocks_drift
from tests.runtime.jobs.verdicts import PATIENCE, Gap, Verdict
from trio_gossip.services._jobs import repeats
from trio_gossip.services._jobs.hosts import OUTVOTED_PATIENCES
from trio_gossip.services._jobs.repeats import Repeat, RunWatch

CUTS = ("partition", "isolation", "crash_in_partition")
WAIT_SECONDS = OUTVOTED_PATIENCES * PATIENCE


def reported_kinds(verdict):
    return {repeat.first.kind for repeat in verdict.repeats if verdict.is_reported(repeat)}


def play_split(seed):
    """Play a partition in which both sides are certain to run all jobs."""
    return rough.play_fault(seed, "partition_for", 40, majority_of=1)


@pytest.mark.parametrize("fault", [*CUTS, "pause"])
@pytest.mark.history(8, quick=0)
def test_jobs_that_never_wait_report_what_has_run_twice_and_nothing_else(gossip_seed, fault):
    Verdict(rough.play_fault(gossip_seed, fault, majority_of=1)).check()


@pytest.mark.history(8, quick=0)
def test_a_pause_reports_what_has_run_twice_and_nothing_else(gossip_seed):
    Verdict(rough.play_fault(gossip_seed, "pause")).check()


@pytest.mark.parametrize("fault", ["crash", "deploy"])
@pytest.mark.history(8, quick=0)
def test_a_crash_or_a_deploy_repeats_nothing(gossip_seed, fault):
    verdict = Verdict(rough.play_fault(gossip_seed, fault))
    verdict.check()
    assert verdict.repeats == []


@pytest.mark.parametrize("fault", CUTS)
@pytest.mark.history(8, quick=0)
def test_a_short_partition_repeats_only_a_once_only_run_that_it_has_hidden(gossip_seed, fault):
    """The majority cannot tell a run that succeeds out of its sight from one that has crashed."""
    verdict = Verdict(rough.play_fault(gossip_seed, fault))
    verdict.check()
    for first, second in verdict.repeats:
        assert first.key == "early"
        assert first.ended <= second.began


@pytest.mark.long
def test_a_repeat_that_a_crash_outvotes_is_announced_but_leaves_no_proof():
    """The second runner's side wins the tie, and loses it when its other member crashes."""
    ledger = rough.play_fault(1799183505957, "crash_in_partition")
    verdict = Verdict(ledger)
    verdict.check()
    assert [verdict.gap_of(repeat) for repeat in verdict.repeats] == [Gap.OUTVOTED]
    assert any("'early' starts although an earlier run" in line.text for line in ledger.lines)


@pytest.mark.history(2, quick=0)
def test_both_sides_of_a_partition_run_the_jobs_that_never_wait(gossip_seed):
    verdict = Verdict(play_split(gossip_seed))
    verdict.check()
    assert {repeat.first.kind for repeat in verdict.repeats} == set(Kind)


@pytest.mark.long
def test_a_long_partition_doubles_the_jobs_after_the_wait_and_is_reported():
    verdict = Verdict(rough.play_fault(0, "partition_for", WAIT_SECONDS + 40))
    verdict.check()
    doubled = [repeat for repeat in verdict.repeats if repeat.first.key != "early"]
    assert {repeat.first.kind for repeat in doubled} == set(Kind)
    assert min(repeat.second.began for repeat in doubled) > WAIT_SECONDS


@pytest.mark.history(16, quick=0)
def test_a_boot_behind_a_service_reports_what_has_run_twice_and_nothing_else(gossip_seed):
    verdict = Verdict(boots.play(gossip_seed))
    verdict.check()
    assert verdict.repeats or not verdict.reports


@pytest.mark.long
def test_groups_that_boot_apart_report_each_kind_of_job():
    verdict = Verdict(boots.play_apart(0))
    verdict.check()
    assert reported_kinds(verdict) == set(Kind)


@pytest.mark.long
async def test_runners_that_meet_during_a_late_period_report_it(gossip_network):
    ledger = JobLedger(gossip_network)
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b") as b:
        for member in (a, b):
            member.add_every("lengthy", 10, ledger.work, Kind.PERIODIC, member.local.name, 5)
        await gossip_network.run_for(30)
        await trio.sleep_until(ledger.calls[-1].began + 9)
        ledger.calls.clear()
        with ledger.listening():
            with gossip_network.pause("b"):
                await gossip_network.run_for(9)
            await gossip_network.run_for(3)  # a has begun the next period
            await a.join(["b:7946"])
            await gossip_network.run_for(1)
    verdict = Verdict(ledger)
    verdict.check()
    (repeat,) = verdict.repeats
    assert repeat.second.began > repeat.first.ended
    assert verdict.is_reported(repeat)


@pytest.mark.long
def test_a_deploy_that_cuts_off_a_migration_names_it_and_reports_no_repeat():
    verdict = Verdict(rough.play(23))
    verdict.check()
    (report,) = verdict.reports
    assert "before the once-only job 'late' has succeeded" in report.text


async def test_the_clocks_of_a_history_drift_apart(gossip_network):
    let_clocks_drift(gossip_network)
    async with gossip_network.clusters("a", "b") as members:
        one, other = (driver_of(member).features.jobs.board.wall_us for member in members)
        difference = one() - other()
        await gossip_network.run_for(2)
        assert abs(one() - other() - difference) > 1


# -- planted bugs -------------------------------------------------------------------------


def ignore_copies(patch):
    patch.setattr(repeats, "compare_copies", lambda one, other: None)


def ignore_rivals(patch):
    patch.setattr(RunWatch, "check_entry", lambda self, row: False)
    patch.setattr(RunWatch, "check_record", lambda self, record: False)


def take_a_copy_for_a_success(patch):
    def compare_copies(one, other):
        return Repeat.TWO_SUCCESSES if one.is_done and other.is_done else None

    patch.setattr(repeats, "compare_copies", compare_copies)


def take_a_copy_for_a_period(patch):
    def compare_copies(one, other):
        return Repeat.PERIOD_TWICE if 0 < one.mark.period == other.mark.period else None

    patch.setattr(repeats, "compare_copies", compare_copies)


def take_a_standby_for_a_runner(patch):
    patch.setattr(RunWatch, "check_entry", lambda self, row: True)


@pytest.mark.slow
@pytest.mark.parametrize("plant", [ignore_copies, ignore_rivals])
@pytest.mark.parametrize("play", [play_split, boots.play_apart])
def test_a_history_finds_a_repeat_that_is_not_reported(monkeypatch, plant, play):
    Verdict(play(0)).check()
    plant(monkeypatch)
    with pytest.raises(AssertionError, match="run twice, but not reported"):
        Verdict(play(0)).check()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "play", "pinned_seed"),
    [
        (take_a_copy_for_a_success, rough.play, 3),
        (take_a_copy_for_a_period, rough.play, 3),
        (take_a_copy_for_a_period, boots.play, 0),
        (take_a_standby_for_a_runner, rough.play, 5),
    ],
)
def test_a_history_finds_a_false_report(monkeypatch, plant, play, pinned_seed):
    Verdict(play(pinned_seed)).check()
    plant(monkeypatch)
    with pytest.raises(AssertionError, match="reported, but not true"):
        Verdict(play(pinned_seed)).check()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "promise"), [(ignore_rivals, "untold"), (take_a_standby_for_a_runner, "untrue")]
)
def test_a_history_of_start_up_finds_either_mistake(monkeypatch, plant, promise):
    # With this seed, a worker starts behind the firewall while another host runs the job.
    play = partial(histories.play, 3, scenes=("closed_firewall",), steps=1)
    play()
    plant(monkeypatch)
    with pytest.raises(histories.BrokenPromiseError, match=f"^{promise}:"):
        play()
