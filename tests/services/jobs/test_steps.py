"""The choice of a periodic job's next step. A period is ten seconds."""

from datetime import UTC, datetime

import pytest

from tests.services.jobs.duties import SECOND
from trio_gossip._runtime.jobs.cron import Cron
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import TIME_MAX, JobRecord, Mark, PeriodStage, Start
from trio_gossip.services._jobs.schedule import Every
from trio_gossip.services._jobs.steps import CRASHES_MAX, Action, held_until, next_step


def step_after(stage, *, now, offered_at=None, counted=100, crashes=0, **options):
    """Return the step that follows the period 110, with its time in seconds."""
    spec = JobSpec("job", schedule=Every(10 * SECOND), **options)
    mark = Mark(110 * SECOND, 1, stage, 1, crashes=crashes)
    record = JobRecord(counted=counted * SECOND, mark=mark)
    step = next_step(record, spec, now * SECOND, offered_at and offered_at * SECOND)
    return step and (step.action, step.period // SECOND)


def test_a_foreign_period_needs_no_report():
    assert step_after(PeriodStage.FOREIGN, now=115) is None


def test_a_period_that_has_ended_is_not_repeated_in_spite_of_again():
    assert step_after(PeriodStage.ENDED, now=115, counted=110, again=True) is None


@pytest.mark.parametrize(
    ("offered_at", "action"), [(119, Action.RUN), (121, Action.RUN), (122, Action.SKIP)]
)
def test_a_late_period_runs_only_if_it_was_offered_in_its_first_tenth(offered_at, action):
    step = step_after(PeriodStage.ENDED, now=125, counted=110, offered_at=offered_at)
    assert step == (action, 120)


@pytest.mark.parametrize(
    ("stage", "counted", "step"),
    [(PeriodStage.ENDED, 110, None), (PeriodStage.BEGUN, 100, (Action.SKIP, 110))],
)
def test_an_offer_early_in_a_period_that_has_begun_does_not_repeat_it(stage, counted, step):
    assert step_after(stage, now=111, counted=counted, offered_at=111) == step


def test_a_new_job_owes_no_period_from_just_before_its_offer():
    spec = JobSpec("job", schedule=Every(10 * SECOND))
    assert next_step(JobRecord(), spec, 121 * SECOND, 121 * SECOND) == (Action.START, 121 * SECOND)


@pytest.mark.parametrize(
    ("expression", "due", "seconds"),
    [
        ("0 3 * * *", "03:00", 300),
        ("0 3 1 * *", "03:00", 300),
        ("0,10 3 * * *", "03:00", 60),
        ("0,10 3 * * *", "03:10", 300),
        ("* 3 * * *", "03:58", 6),
        ("* 3 * * *", "03:59", 300),
    ],
)
def test_the_time_for_a_late_offer_follows_from_the_gap_to_the_next_period(
    expression, due, seconds
):
    spec = JobSpec("job", schedule=Cron(expression, UTC))
    period = int(datetime.fromisoformat(f"2030-01-01 {due}Z").timestamp()) * SECOND
    record = JobRecord(counted=period - 1, mark=Mark(period - 1, 1, PeriodStage.ENDED, 1))
    last = period + seconds * SECOND
    assert next_step(record, spec, last + 1, last) == (Action.RUN, period)
    assert next_step(record, spec, last + 1, last + 1) == (Action.SKIP, period)


@pytest.mark.parametrize(
    ("stage", "action"),
    [(PeriodStage.INTERRUPTED, Action.REPEAT), (PeriodStage.BEGUN, Action.SKIP)],
)
def test_the_limit_on_crashes_spares_a_run_that_was_interrupted_in_order(stage, action):
    assert step_after(stage, now=115, crashes=CRASHES_MAX, again=True) == (action, 110)


def test_the_search_for_the_latest_period_ends_at_the_end_of_time():
    class Limited(Every):
        calls = 0

        def after(self, time):
            self.calls += 1
            assert self.calls < 1000
            return super().after(time)

    assert Limited(SECOND).latest(0, TIME_MAX) > TIME_MAX - SECOND


@pytest.mark.parametrize(
    ("now", "resume", "action"),
    [
        pytest.param(135, 130, Action.RESUME, id="undone"),
        pytest.param(125, 130, Action.RUN, id="only-one-period-is-due"),
        pytest.param(135, 9000, Action.RUN, id="the-old-position-is-still-far-ahead"),
    ],
)
def test_a_set_back_is_undone_only_after_a_gap_that_reaches_the_old_position(now, resume, action):
    spec = JobSpec("job", schedule=Every(10 * SECOND))
    mark = Mark(110 * SECOND, 1, PeriodStage.ENDED, 1)
    record = JobRecord(counted=110 * SECOND, mark=mark, resume=resume * SECOND)
    assert next_step(record, spec, now * SECOND, None).action is action


@pytest.mark.parametrize(("behind", "action"), [(3 * 3600, None), (3 * 3600 + 1, Action.SET_BACK)])
def test_a_clock_that_is_behind_is_awaited_for_up_to_three_hours(behind, action):
    step = step_after(PeriodStage.ENDED, now=110 - behind, counted=110)
    assert (step and step[0]) == action


# -- zones --------------------------------------------------------------------------------

NIGHTLY = Cron("0 3 * * *", "UTC")
IN_NEW_YORK = Cron("0 3 * * *", "America/New_York")


def january(day, hour):
    return round(datetime(2030, 1, day, hour, tzinfo=UTC).timestamp()) * SECOND


def after_run(schedule, period, **changes):
    """Return the record of a job whose period has run."""
    due = schedule.after(period)
    mark = Mark(period, 1, PeriodStage.ENDED, 1, due=due, schedule=schedule.id, text=schedule.text)
    return JobRecord(start=Start(1, period), counted=period, mark=mark._replace(**changes))


def test_a_night_that_has_run_is_held_back_in_a_zone_further_west():
    record = after_run(NIGHTLY, january(1, 3))
    assert IN_NEW_YORK.after(held_until(record, IN_NEW_YORK)) == january(2, 8)
    assert not held_until(record, NIGHTLY)


def test_nothing_is_held_back_if_the_job_has_never_run():
    record = after_run(NIGHTLY, january(1, 3))._replace(start=Start())
    assert not held_until(record, IN_NEW_YORK)


def test_a_night_that_was_only_announced_runs_in_the_new_zone():
    record = after_run(NIGHTLY, january(2, 3), stage=PeriodStage.UNSTARTED)
    record = record._replace(counted=january(1, 3))
    spec = JobSpec("job", schedule=IN_NEW_YORK)
    assert next_step(record, spec, january(2, 8), None) == (Action.RUN, january(2, 8))


def test_another_hosts_rules_for_the_same_zone_cost_no_night():
    record = after_run(NIGHTLY, january(1, 3), due=january(2, 4))
    spec = JobSpec("job", schedule=NIGHTLY)
    assert next_step(record, spec, january(2, 3), None) == (Action.RUN, january(2, 3))


@pytest.mark.parametrize(("offer_hour", "action"), [(7, Action.RUN), (9, Action.SKIP)])
def test_a_night_runs_late_in_a_zone_further_east_if_it_was_offered_in_time_for_the_old_one(
    offer_hour, action
):
    record = after_run(IN_NEW_YORK, january(1, 8))
    now = january(2, offer_hour)
    assert next_step(record, JobSpec("job", schedule=NIGHTLY), now, now) == (action, january(2, 3))


def test_a_changed_expression_holds_nothing_back():
    record = after_run(NIGHTLY, january(1, 3))
    schedule = Cron("0 2 * * *", "America/New_York")
    step = next_step(record, JobSpec("job", schedule=schedule), january(1, 5), None)
    assert (step, held_until(record, schedule)) == ((Action.START, january(1, 5)), 0)
