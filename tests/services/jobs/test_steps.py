"""The choice of a periodic job's next step. A period is ten seconds."""

import pytest

from tests.services.jobs.duties import SECOND
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import TIME_MAX, JobRecord, Mark, PeriodStage
from trio_gossip.services._jobs.schedule import Every
from trio_gossip.services._jobs.steps import CRASHES_MAX, Action, next_step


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


@pytest.mark.parametrize(("offered_at", "action"), [(119, Action.RUN), (120, Action.SKIP)])
def test_a_late_period_runs_only_if_it_began_after_the_offer(offered_at, action):
    step = step_after(PeriodStage.ENDED, now=125, counted=110, offered_at=offered_at)
    assert step == (action, 120)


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
