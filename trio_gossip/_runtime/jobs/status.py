"""The status of the cluster's jobs, from a member's copy of their tables and records."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._runtime.jobs.cron import describe_schedule
from trio_gossip._util.exports import exported_from
from trio_gossip.services._jobs.record import TIME_MAX, Outcome, Result, Stage
from trio_gossip.services._jobs.wire import DONE, OFFERS, RUNS, split_name

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config
    from trio_gossip.services._jobs.board import Board

OVERDUE_SECONDS: Final = 10.0
"""Seconds after its due time at which a period that has not begun counts as overdue."""


@exported_from("trio_gossip")
@attrs.frozen
class JobStatus:
    """A job's runners, offers and last run; see :meth:`Cluster.jobs`. Times are in Unix seconds.

    Attributes:
        key: The job's key, truncated if the key and the tag together exceed 200 bytes.
        tag: The tag as text, or an empty string.
        runners: The fencing token of each runner, by member name. Empty during a handover and when
            the job is done; briefly two entries after a partition. A periodic job keeps its runner
            between runs.
        offers: The names of the members that are willing to run the job.
        is_done: Whether the function has returned on some member, and no member runs it.
        is_wanted: Whether some member has a call for the job, even if it cannot run it now.
        last_start: The start of the latest run, which may still be in progress, or None.
        last_duration: The seconds that the last ended run took, or None if that is unknown.
        last_outcome: How that run ended: ``"succeeded"``, ``"raised"``, ``"timed out"`` or
            ``"interrupted"``. It is ``"missed"`` if a period has been skipped since, and None if no
            run has ended. The handover of a singleton job does not count as an end.
        last_error: The name of the type of the last exception since the last success, or None.
        failures: The number of runs that have raised, timed out or lost their member since the last
            success. For a singleton job, a run that lasts a minute counts as a success, and a lost
            member does not count.
        next_due: The start of the next period, or None if the job is not periodic.
        overdue_seconds: The time since ``next_due`` if that is more than ten seconds, otherwise 0.
        last_message: The start of the message of the exception in ``last_error``, or None.
        last_success: The end of the last run that has succeeded, or None.
        unsuccessful_seconds: The time since the first run or period after the last success that has
            failed, was interrupted or was missed, or 0 if there is none.
        schedule: A periodic job's schedule in words, or None if it is unknown.
        zone: The name of the schedule's time zone, or None.
        is_idle: Whether the job is periodic, and no run is in progress.
    """

    key: str
    tag: str
    runners: dict[str, int]
    offers: tuple[str, ...]
    is_done: bool = False
    is_wanted: bool = attrs.field(default=True, kw_only=True)
    last_start: float | None = attrs.field(default=None, kw_only=True, eq=False)
    last_duration: float | None = attrs.field(default=None, kw_only=True, eq=False)
    last_outcome: str | None = attrs.field(default=None, kw_only=True, eq=False)
    last_error: str | None = attrs.field(default=None, kw_only=True, eq=False)
    failures: int = attrs.field(default=0, kw_only=True, eq=False)
    next_due: float | None = attrs.field(default=None, kw_only=True, eq=False)
    overdue_seconds: float = attrs.field(default=0.0, kw_only=True, eq=False)
    last_message: str | None = attrs.field(default=None, kw_only=True, eq=False)
    last_success: float | None = attrs.field(default=None, kw_only=True, eq=False)
    unsuccessful_seconds: float = attrs.field(default=0.0, kw_only=True, eq=False)
    schedule: str | None = attrs.field(default=None, kw_only=True, eq=False)
    zone: str | None = attrs.field(default=None, kw_only=True, eq=False)
    is_idle: bool = attrs.field(default=False, kw_only=True, eq=False)


def statuses(board: Board, config: Config) -> list[JobStatus]:
    """Return the status of each job that is wanted, done, or has recently been in trouble."""
    now = board.wall_us() / 1e6
    found = list[JobStatus]()
    for name in sorted({*board.tables.by_job, *board.jobs, *board.records.held}):
        status = status_of(board, config, name)
        ended = (status.last_start or 0.0) + (status.last_duration or 0.0)
        is_recent = now - (status.next_due or ended) < config.gone_time
        is_in_trouble = is_recent and (status.failures or status.overdue_seconds)
        if status.is_wanted or status.is_done or is_in_trouble:
            found.append(status)
    return found


def status_of(board: Board, config: Config, name: bytes) -> JobStatus:
    """Return the status of one job."""
    tables = board.tables
    now = board.wall_us() / 1e6
    record = board.records[name]
    others = tables.by_job.get(name, {}).items()
    job = board.jobs.get(name)
    rows = {peer.member.name: row for peer, row in others if peer.leased_until is None}
    if name in tables.own:
        rows[config.name] = tables.own[name][1]
    runners = {who: row.token for who, row in rows.items() if row.flags & (RUNS | DONE) == RUNS}
    has_returned = record.is_done or any(row.flags & DONE for row in rows.values())
    mark = record.mark
    start = record.start
    result = record.result
    due = mark.due / 1e6 if 0 < mark.due < TIME_MAX else None
    if start.serial > mark.serial:  # the key is no longer that of a periodic job
        due = None
    began = mark.at if mark.stage is Stage.BEGUN and mark.serial > start.serial else start.at
    late = 0.0 if due is None else now - due
    offers = tuple(sorted(who for who, row in rows.items() if row.flags & OFFERS))
    if record.is_done and not (offers or due) and result.outcome is not Outcome.SUCCEEDED:
        result = Result(outcome=Outcome.SUCCEEDED)  # a later attempt had not heard of the success
    has_outcome = result.outcome is not Outcome.NONE
    own = job.spec.schedule if job is not None else None
    # A runner of an older release does not pass its schedule on.
    text = own.text if own is not None and mark.schedule in (0, own.id) else mark.text
    schedule, zone = describe_schedule(text) if text and (due or own) else (None, None)
    latest = max(start.serial, mark.serial if mark.stage is Stage.BEGUN else 0)
    is_working = latest > result.serial and any(token <= latest for token in runners.values())
    is_unsuccessful = has_outcome and result.outcome is not Outcome.SUCCEEDED
    since = result.since or (record.last_success.at if due else 0)
    return JobStatus(
        *split_name(name),
        runners,
        offers,
        has_returned and not runners,
        is_wanted=name in tables.by_job or job is not None,
        last_start=began / 1e6 or None,
        last_duration=result.duration / 1e6 or None,
        last_outcome=result.outcome.name.lower().replace("_", " ") if has_outcome else None,
        last_error=result.error or None,
        failures=result.failures,
        next_due=due,
        overdue_seconds=late if late > OVERDUE_SECONDS else 0.0,
        last_message=result.message or None,
        last_success=record.last_success.at / 1e6 or None,
        unsuccessful_seconds=max(0.0, now - since / 1e6) if is_unsuccessful and since else 0.0,
        schedule=schedule,
        zone=zone,
        is_idle=bool(due or own) and not is_working,
    )
