"""What a merge makes of two members' marks and results."""

import pytest

from trio_gossip.services._jobs.record import (
    NO_RECORD,
    JobRecord,
    Mark,
    PeriodStage,
    Result,
    RunOutcome,
    Start,
    merge,
)
from trio_gossip.services._jobs.record_codec import decode_record_untrusted, encode_record

SUCCESS = JobRecord(start=Start(6, 100), result=Result(6, 5, RunOutcome.SUCCEEDED))


def merged_mark(one, other):
    records = JobRecord(mark=one), JobRecord(mark=other)
    assert merge(*records) == merge(*reversed(records))
    return merge(*records).mark


@pytest.mark.parametrize("earlier", [NO_RECORD.mark, Mark(0, 0, PeriodStage.BEGUN)])
def test_a_record_without_a_schedule_does_not_contest_the_first_period(earlier):
    mark = Mark(0, 5, PeriodStage.UNSTARTED, 5)
    assert merged_mark(earlier, mark) == mark


def test_an_attempt_at_an_earlier_period_does_not_contest_a_later_one():
    mark = Mark(20, 5, PeriodStage.UNSTARTED, 5)
    assert merged_mark(Mark(10, 4, PeriodStage.BEGUN, 4), mark).is_unstarted


def test_a_period_that_two_members_have_begun_stays_unfinished_if_one_backs_out():
    mark = merged_mark(Mark(10, 4, PeriodStage.BEGUN, 4), Mark(10, 5, PeriodStage.UNSTARTED, 5))
    assert mark.is_unfinished


def test_a_period_that_has_had_a_foreign_run_too_is_not_repeated():
    mark = merged_mark(Mark(10, 4, PeriodStage.FOREIGN, 4), Mark(10, 5, PeriodStage.BEGUN, 5))
    assert not mark.is_unfinished


def test_a_foreign_copy_of_the_same_attempt_does_not_end_a_period():
    mark = merged_mark(Mark(10, 5, PeriodStage.FOREIGN, 5), Mark(10, 5, PeriodStage.BEGUN, 5))
    assert mark.is_unfinished


def test_a_success_after_a_job_was_forgotten_does_not_make_a_periodic_job_done():
    assert not merge(JobRecord(forgotten=5), SUCCESS).is_done


def test_a_success_has_one_form_so_that_equal_histories_are_equal_records():
    redundant = SUCCESS._replace(success=SUCCESS.last_success)
    assert merge(NO_RECORD, SUCCESS) == SUCCESS
    assert decode_record_untrusted(encode_record(redundant)) == SUCCESS
