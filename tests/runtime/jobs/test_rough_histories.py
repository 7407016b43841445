"""Histories of jobs and of start-up report each job that has run twice, and no other."""

import pytest

from tests.runtime.finding import boots, histories
from tests.runtime.jobs import rough
from tests.runtime.jobs.ledger import Kind, let_clocks_drift
from tests.runtime.jobs.verdicts import Gap, Verdict
from tests.tiers import first_in_ci
from trio_gossip.services._jobs import repeats
from trio_gossip.services._jobs.repeats import Repeat, RunWatch

SPLIT_BOOTS = (34, 26, 79)
"""Seeds with which pods run all their jobs in two groups."""

SPLIT_START = 5
"""A seed with which a history of start-up has two runners."""

UNPROVEN_PERIODS = (
    (1799106232518, Gap.ENDED_UNAWARE),
    (1799108057458, Gap.NEXT_ANNOUNCED),
    (1799106718436, Gap.ENDED_UNAWARE),
    (1799107302143, Gap.NEXT_ANNOUNCED),
    (1799107910848, Gap.NEXT_ANNOUNCED),
    (1799108672608, Gap.NEXT_ANNOUNCED),
)
"""Seeds with which a partition ends just as the proof of a doubled period is lost."""

SAME_DRIFT = 1799118183093
"""A seed with which the clocks of a period's two runners drift alike."""


def reported_kinds(verdict):
    return {repeat.first.kind for repeat in verdict.repeats if verdict.is_reported(repeat)}


@pytest.mark.parametrize("fault", rough.FAULTS)
@pytest.mark.history(8, quick=0)
def test_a_rough_history_reports_what_has_run_twice_and_nothing_else(gossip_seed, fault):
    verdict = Verdict(rough.play(len(rough.FAULTS) * gossip_seed + rough.FAULTS.index(fault)))
    verdict.check()
    if fault in ("crash", "deploy"):
        assert verdict.repeats == []


@pytest.mark.history(16, quick=0)
def test_a_boot_behind_a_service_reports_what_has_run_twice_and_nothing_else(gossip_seed):
    verdict = Verdict(boots.play(gossip_seed))
    verdict.check()
    assert verdict.repeats or not verdict.reports


@pytest.mark.long
@pytest.mark.parametrize("pinned_seed", first_in_ci(2, SPLIT_BOOTS))
def test_groups_that_boot_apart_report_each_kind_of_job(pinned_seed):
    verdict = Verdict(boots.play(pinned_seed))
    verdict.check()
    assert reported_kinds(verdict) == set(Kind)


@pytest.mark.long
def test_a_partition_that_ends_during_a_late_period_is_reported():
    verdict = Verdict(rough.play(90))
    verdict.check()
    (repeat,) = [repeat for repeat in verdict.repeats if repeat.first.key == "lengthy"]
    assert repeat.second.began > repeat.first.ended
    assert verdict.is_reported(repeat)


@pytest.mark.long
@pytest.mark.parametrize(("pinned_seed", "gap"), UNPROVEN_PERIODS)
def test_a_partition_that_ends_between_two_periods_can_leave_no_proof(pinned_seed, gap):
    verdict = Verdict(rough.play(len(rough.FAULTS) * pinned_seed + rough.FAULTS.index("partition")))
    verdict.check()
    unreported = [repeat for repeat in verdict.repeats if not verdict.is_reported(repeat)]
    assert {verdict.gap_of(repeat) for repeat in unreported} == {gap}


@pytest.mark.long
def test_two_runs_that_begin_in_the_same_microsecond_leave_no_proof():
    verdict = Verdict(rough.play(len(rough.FAULTS) * SAME_DRIFT + rough.FAULTS.index("partition")))
    verdict.check()
    unreported = [repeat for repeat in verdict.repeats if not verdict.is_reported(repeat)]
    assert {verdict.gap_of(repeat) for repeat in unreported} == {Gap.SAME_START}


@pytest.mark.long
def test_a_deploy_that_cuts_off_a_migration_names_it_and_reports_no_repeat():
    verdict = Verdict(rough.play(23))
    verdict.check()
    (report,) = verdict.reports
    assert "before the once-only job 'late' has succeeded" in report.text


async def test_the_clocks_of_a_history_drift_apart(gossip_network):
    let_clocks_drift(gossip_network)
    async with gossip_network.clusters("a", "b") as members:
        one, other = (member._driver.jobs.board.wall_us for member in members)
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
@pytest.mark.parametrize(("play", "pinned_seed"), [(rough.play, 12), (boots.play, SPLIT_BOOTS[0])])
def test_a_history_finds_a_repeat_that_is_not_reported(monkeypatch, plant, play, pinned_seed):
    Verdict(play(pinned_seed)).check()
    plant(monkeypatch)
    with pytest.raises(AssertionError, match="run twice, but not reported"):
        Verdict(play(pinned_seed)).check()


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
    histories.play(SPLIT_START)
    plant(monkeypatch)
    with pytest.raises(histories.BrokenPromiseError, match=f"^{promise}:"):
        histories.play(SPLIT_START)
