"""The rule that picks the next step of a periodic job from its record and its schedule."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip.services._jobs.record import Stage

if TYPE_CHECKING:
    from trio_gossip.services._jobs.job import JobSpec
    from trio_gossip.services._jobs.record import Record

ON_TIME_SECONDS: Final = 1.0
"""Seconds for which the current period counts as on time, however small ``catch_up`` is."""

SKEW_SECONDS: Final = 5.0
"""Seconds by which the clocks of two runners may differ, however short the period is. If the last
period lies further ahead, and beyond the next period, the schedule is set back.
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
    """The kinds of step."""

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


class Step(NamedTuple):
    """What the runner does next."""

    action: Action
    period: int


def next_step(record: Record, spec: JobSpec, now: int, offered_at: int | None) -> Step | None:
    """Return the next step of an idle runner, or None if it has to wait.

    Args:
        record: The job's record.
        spec: The parameters of the runner's call.
        now: The wall clock.
        offered_at: The time since which the job has been offered, or None if it has been offered
            ever since its schedule last advanced.
    """
    schedule = spec.schedule
    mark = record.mark
    position = record.position
    assert schedule is not None, "the job is periodic"
    if not mark.serial:
        return Step(Action.START, now if offered_at is None else offered_at)
    horizon = max(schedule.after(now), now + round(1e6 * SKEW_SECONDS))
    if position > horizon:  # another clock was ahead, or ours is behind; waiting could take years
        return Step(Action.SET_BACK, now)
    if spec.again and mark.is_unfinished:
        is_late = spec.catch_up is not None and now - mark.period > 1e6 * spec.catch_up
        if not is_late and (mark.stage is Stage.INTERRUPTED or mark.crashes < CRASHES_MAX):
            return Step(Action.REPEAT, mark.period)
        return Step(Action.SKIP, mark.period)
    if mark.schedule not in (0, schedule.id):  # nothing was owed before the old schedule was due
        return Step(Action.START, max(position, min(now, mark.due - 1)))
    if position < record.resume <= horizon and schedule.count(position, now, 2) > 1:
        return Step(Action.START, record.resume)  # the clock that set it back was the wrong one
    last = max(mark.period - mark.is_unstarted, record.counted)
    if (latest := schedule.latest(last, now)) is not None:
        period = first_runnable(spec, last, latest, now)
        was_offered = offered_at is None or offered_at < latest or spec.catch_up is not None
        if period <= latest and was_offered:
            return Step(Action.RUN, period)
        return Step(Action.SKIP, latest)
    is_counted = mark.stage is Stage.FOREIGN or record.counted >= mark.period
    return None if is_counted and not mark.is_unfinished else Step(Action.SKIP, mark.period)


def first_runnable(spec: JobSpec, after: int, latest: int, now: int) -> int:
    """Return the first period after a time that may still run, or a time after ``latest``."""
    schedule = spec.schedule
    assert schedule is not None, "the job is periodic"
    if spec.catch_up is None:
        return latest
    after = max(after, now - round(min(1e6 * spec.catch_up, now)) - 1)
    count = schedule.count(after, latest, CATCH_UP_MAX + 1)
    if 0 < count <= CATCH_UP_MAX:
        return schedule.after(after)
    return latest if count or now - latest <= 1e6 * ON_TIME_SECONDS else latest + 1
