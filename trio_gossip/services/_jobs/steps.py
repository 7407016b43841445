"""The rule that picks the next step of a periodic job from its record and its schedule."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip.services._jobs.record import PeriodStage

if TYPE_CHECKING:
    from trio_gossip.services._jobs.job import JobSpec
    from trio_gossip.services._jobs.record import JobRecord, Mark
    from trio_gossip.services._jobs.schedule import Schedule

ON_TIME_SECONDS: Final = 1.0
"""Seconds for which the current period counts as on time, however small ``catch_up`` is."""

SKEW_SECONDS: Final = 5.0
"""Seconds by which the clocks of two runners may differ. If the last period lies further ahead, the
runner warns while it waits.
"""

CLOCK_WAIT_SECONDS: Final = 3 * 3600.0
"""Maximum seconds that a runner waits for its clock to reach the last period again, as in Debian's
cron. If that period lies further ahead, and beyond the next one, the schedule is set back.
"""

LATE_OFFER_SHARE: Final = 0.1
"""The share of a period, from its start, in which an offer of the job is still in time for it. So a
restart of the only process skips no period. A cron period lasts until the next one begins.
"""

LATE_OFFER_SECONDS: Final = 300.0
"""Maximum seconds of that share. After a later offer, the period is missed: the job may have been
switched off on purpose, or the record may come from a store that has missed the period's run.
"""

CATCH_UP_MAX: Final = 100
"""Maximum number of periods that ``catch_up`` makes up at once. If more are within its time, only
the latest one runs, and the others are reported as missed.
"""

CRASHES_MAX: Final = 3
"""Maximum number of times that ``again`` repeats a period after its runner has crashed, since the
run may be the cause. The period is then reported as missed.
"""


class Action(Enum):
    RUN = auto()
    """Run the period. Earlier ones that have not run are missed."""
    REPEAT = auto()
    """Run the unfinished period again."""
    SKIP = auto()
    """Report the periods up to and including this one as missed, unless they have run."""
    START = auto()
    """Start or continue the schedule from this time. No earlier period is owed."""
    TRIGGER = auto()
    """Run the function out of turn. The schedule stays where it is."""
    SET_BACK = auto()
    """Continue from this time, although a later period has begun."""
    RESUME = auto()
    """Return to this position from before a set-back, and report the periods up to it as missed."""


class ScheduleStep(NamedTuple):
    """What the runner does next."""

    action: Action
    period: int


def next_step(
    record: JobRecord, spec: JobSpec, now: int, offered_at: int | None, seen_at: int | None = None
) -> ScheduleStep | None:
    """Return the next step of an idle runner, or None if it has to wait.

    Args:
        record: The job's record.
        spec: The parameters of the runner's call.
        now: The wall clock.
        offered_at: The time since which the job has been offered, or None if it has been offered
            ever since its schedule last advanced.
        seen_at: The time at which this member saw the last step, by the wall clock as it is set
            now, or None if that step may have been old by then.
    """
    schedule = spec.schedule
    mark = record.mark
    position = record.position
    assert schedule is not None, "the job is periodic"
    if not mark.serial:  # a new job owes no period from before its offer
        return ScheduleStep(Action.START, now if offered_at is None else offered_at)

    if position > _horizon(schedule, now, CLOCK_WAIT_SECONDS):
        # Another clock was far ahead, or ours is far behind. Waiting could take years.
        return ScheduleStep(Action.SET_BACK, now)
    # This precedes the checks below, whose START would replace the mark of the unfinished period.
    if spec.again and mark.is_unfinished:
        action = Action.REPEAT if _may_repeat(mark, spec, now) else Action.SKIP
        return ScheduleStep(action, mark.period)
    # 0 is an unknown schedule, which a stored record can have, and so is no sign of a change.
    if mark.schedule not in (0, schedule.id):
        return _step_for_new_schedule(record, spec, now, offered_at)
    if _should_undo_set_back(record, schedule, now):
        # Unless the last step was dated too early, the gap may be real time in which nothing ran.
        was_seen_later = seen_at is not None and seen_at - mark.at > 1e6 * SKEW_SECONDS
        was_clock_behind = was_seen_later or record.has_lost_date
        return ScheduleStep(Action.START if was_clock_behind else Action.RESUME, record.resume)
    return _step_for_due_periods(record, spec, now, offered_at) or _step_for_last_period(record)


def _horizon(schedule: Schedule, now: int, seconds: float) -> int:
    """Return the time some seconds from now, or the next period if that is later."""
    return max(schedule.after(now), now + round(1e6 * seconds))


def first_owed(record: JobRecord, schedule: Schedule) -> int | None:
    """Return the period of a schedule that a record has as its next one, perhaps in another zone.

    This is None if the record's schedule differs in more than the zone.
    """
    mark = record.mark
    due = mark.period if mark.is_unstarted else mark.due
    if mark.schedule != schedule.id:
        return schedule.counterpart(due, mark.text)
    # Hosts with different rules for a zone can disagree about the periods of one schedule.
    return due if schedule.after(due - 1) == due else None


def held_until(record: JobRecord, schedule: Schedule) -> int:
    """Return the time up to which a schedule would repeat what has run in another zone, or 0.

    The mark keeps this in ``due``. A later position would do the same, but could not be taken back
    if the job returns to a member with the first zone.
    """
    has_run = record.start.serial or record.result.serial or record.mark.is_unfinished
    owed = first_owed(record, schedule)
    if has_run and owed is not None and owed > schedule.after(record.position):
        return owed - 1
    return 0


def _step_for_new_schedule(
    record: JobRecord, spec: JobSpec, now: int, offered_at: int | None
) -> ScheduleStep:
    old_due = record.mark.due
    assert spec.schedule is not None, "the job is periodic"
    owed = first_owed(record, spec.schedule)
    if owed is None:  # nothing was owed before the old schedule was due
        return ScheduleStep(Action.START, max(record.position, min(now, old_due - 1)))

    # Only the zone differs. In a zone further east, the next period may have passed already. It
    # counts as offered if the offer came in time for the old zone.
    if offered_at is not None and owed < old_due:
        offered_at -= old_due - owed
    step = _step_for_due_periods(record, spec, now, offered_at)
    return step or ScheduleStep(Action.START, record.position)


def _should_undo_set_back(record: JobRecord, schedule: Schedule, now: int) -> bool:
    """Return whether the schedule seems to have been set back by a clock that was behind.

    A runner that follows the schedule owes one period at a time. If it owes several, its clock has
    jumped forward again, or the job had no runner. Either way the schedule has passed the periods
    up to ``record.resume`` once, so they need not run again.
    """
    if not record.is_set_back:
        return False
    # A position that is still ahead came from a fast clock, and would stop the job again.
    is_resume_plausible = record.resume <= _horizon(schedule, now, SKEW_SECONDS)
    return is_resume_plausible and schedule.count(record.position, now, 2) > 1


def _step_for_due_periods(
    record: JobRecord, spec: JobSpec, now: int, offered_at: int | None
) -> ScheduleStep | None:
    """Return the step that runs or skips the periods that are due, or None if none is."""
    schedule = spec.schedule
    mark = record.mark
    assert schedule is not None, "the job is periodic"
    # A period that was announced but never started is still owed.
    begun_until = mark.period - 1 if mark.is_unstarted else mark.period
    settled_until = max(begun_until, record.counted, held_until(record, schedule))
    latest = schedule.latest(settled_until, now)
    if latest is None:
        return None

    period = first_runnable(spec, settled_until, latest, now)
    is_runnable = period <= latest
    # Only catch_up makes up for a period for which no member has offered the job in time.
    was_offered = offered_at is None or offered_at <= _offer_deadline(schedule, latest)
    if is_runnable and (was_offered or spec.catch_up is not None):
        return ScheduleStep(Action.RUN, period)
    return ScheduleStep(Action.SKIP, latest)


def _offer_deadline(schedule: Schedule, period: int) -> int:
    """Return the last time at which an offer is in time for a period."""
    length = schedule.after(period) - period
    return period + round(min(LATE_OFFER_SHARE * length, 1e6 * LATE_OFFER_SECONDS))


def _step_for_last_period(record: JobRecord) -> ScheduleStep | None:
    """Return the step that reports the last period as missed, or None if it needs no report."""
    mark = record.mark
    # Nobody knows how the run of a foreign period has ended, so it is not reported as missed.
    is_counted = mark.stage is PeriodStage.FOREIGN or record.counted >= mark.period
    if mark.is_unfinished or not is_counted:
        return ScheduleStep(Action.SKIP, mark.period)
    return None


def _may_repeat(mark: Mark, spec: JobSpec, now: int) -> bool:
    """Return whether a job with ``again`` runs its unfinished period once more."""
    if spec.catch_up is not None and now - mark.period > 1e6 * spec.catch_up:
        return False
    # A run that was reported as interrupted has not killed its member, so it has no limit.
    return mark.stage is PeriodStage.INTERRUPTED or mark.crashes < CRASHES_MAX


def first_runnable(spec: JobSpec, after: int, latest: int, now: int) -> int:
    """Return the first period after a time that may still run, or a time after ``latest``."""
    schedule = spec.schedule
    assert schedule is not None, "the job is periodic"
    if spec.catch_up is None:  # only the current period runs, however late
        return latest
    window = round(min(1e6 * spec.catch_up, now))  # catch_up may be infinite
    after = max(after, now - window - 1)
    count = schedule.count(after, latest, CATCH_UP_MAX + 1)
    if count > CATCH_UP_MAX:  # so long a backlog is not made up
        return latest
    if count:
        return schedule.after(after)
    is_on_time = now - latest <= 1e6 * ON_TIME_SECONDS
    return latest if is_on_time else latest + 1
