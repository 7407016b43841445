"""The status of the cluster's jobs, from a member's copy of their tables and records."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs
import trio

from trio_gossip._runtime.jobs.cron import describe_schedule
from trio_gossip._runtime.jobs.waiting import describe_wait, is_held_up
from trio_gossip._util.exports import exported_from
from trio_gossip.services._jobs.record import TIME_MAX, PeriodStage, Result, RunOutcome, Start
from trio_gossip.services._jobs.wire import DONE, OFFERS, RUNS, split_name

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config
    from trio_gossip.services._jobs.board import Board
    from trio_gossip.services._jobs.orphans import LastOffer
    from trio_gossip.services._jobs.record import JobRecord
    from trio_gossip.services._jobs.schedule import Schedule
    from trio_gossip.services._jobs.wire import Row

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
        last_message: The message of the exception in ``last_error``, or None. A long one is cut,
            and ends with ``...``.
        last_success: The end of the last run that has succeeded, or None.
        unsuccessful_seconds: The time since the first run or period after the last success that has
            failed, was interrupted or was missed, or 0 if there is none.
        schedule: A periodic job's schedule in words, or None if it is unknown.
        zone: The name of the schedule's time zone, or None.
        is_idle: Whether the job is periodic, and no run is in progress.
        wait_reason: If the job waits for silent hosts or for the network, a text that says so and
            how the wait ends, otherwise None.
        wait_until: The time at which that wait ends at the latest, or None.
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
    wait_reason: str | None = attrs.field(default=None, kw_only=True, eq=False)
    wait_until: float | None = attrs.field(default=None, kw_only=True, eq=False)


def statuses(board: Board, config: Config) -> list[JobStatus]:
    """Return the status of each job that is wanted, done, or has recently been in trouble."""
    now = board.wall_us() / 1e6
    found: dict[bytes, JobStatus] = {}
    for name in sorted({*board.tables.by_job, *board.jobs, *board.records.held}):
        status = status_of(board, config, name)
        if status.is_wanted or status.is_done or _has_recent_trouble(status, now, config):
            found[name] = status

    if (wait := board.hosts.wait()) is not None:
        trio_now = trio.current_time()
        reason = describe_wait(wait, trio_now)
        until = now + wait.until - trio_now
        for name, status in found.items():
            if is_held_up(board, name, wait):
                # Only a silent member can still be listed as a runner, and it may be down.
                found[name] = attrs.evolve(status, runners={}, wait_reason=reason, wait_until=until)
    return list(found.values())


def orphans(board: Board, config: Config) -> list[tuple[JobStatus, LastOffer]]:
    """Return the unfinished jobs that have lost their last member within ``gone_time``."""
    now = board.wall_us() / 1e6
    found: list[tuple[JobStatus, LastOffer]] = []
    for name, offer in board.tables.orphans.held.items():
        record = board.records[name]
        if now - offer.until >= config.gone_time:
            continue
        if record.newest == record.forgotten:
            continue  # an operator has forgotten it, or it has never run and cannot be forgotten
        if not board.tables.orphans.is_unfinished(name):
            continue  # the news of its success has come after its member's end
        status = status_of(board, config, name)
        if status.is_wanted or status.is_done or _has_recent_trouble(status, now, config):
            continue  # `statuses` has it
        if status.next_due is None:  # a periodic job is listed once it is overdue
            found.append((status, offer))
    return found


def _has_recent_trouble(status: JobStatus, now: float, config: Config) -> bool:
    """Return whether a job is failing or overdue, and was due or has run within ``gone_time``.

    Such a job stays listed although no member offers it; see :meth:`Cluster.jobs`.
    """
    if not (status.failures or status.overdue_seconds):
        return False
    last_end = (status.last_start or 0.0) + (status.last_duration or 0.0)
    return now - (status.next_due or last_end) < config.gone_time


def status_of(board: Board, config: Config, name: bytes) -> JobStatus:
    now = board.wall_us() / 1e6
    record = board.records[name]
    job = board.jobs.get(name)
    own_schedule = None if job is None else job.spec.schedule

    rows = _rows_by_member(board, config.name, name)
    offers = tuple(sorted(member for member, row in rows.items() if row.flags & OFFERS))
    # A singleton that has returned keeps its claim until it is released, but runs no more.
    runners = {
        member: row.token
        for member, row in rows.items()
        if row.flags & RUNS and not row.flags & DONE
    }
    has_returned = record.is_done or any(row.flags & DONE for row in rows.values())

    due = _next_due(record)
    is_periodic = due is not None or own_schedule is not None
    late = 0.0 if due is None else now - due
    schedule, zone = _schedule_in_words(record, own_schedule) if is_periodic else (None, None)

    result = record.result
    # With an offer or a schedule, the key has since been used for another kind of job.
    is_finished_once = record.is_done and not offers and due is None
    if is_finished_once and result.outcome is not RunOutcome.SUCCEEDED:
        # The result is that of a later attempt, which had not heard of the success.
        result = Result(outcome=RunOutcome.SUCCEEDED)
    last_outcome = None
    if result.outcome is not RunOutcome.NONE:
        last_outcome = result.outcome.name.lower().replace("_", " ")

    last_start = _last_start(record)
    # A run that began before the current runner got its token was lost with an earlier runner.
    is_working = last_start.serial > result.serial and any(
        token <= last_start.serial for token in runners.values()
    )

    key, tag = split_name(name)
    # A record has 0 for a time or a duration that is unknown, which becomes None here.
    return JobStatus(
        key=key,
        tag=tag,
        runners=runners,
        offers=offers,
        is_done=has_returned and not runners,
        is_wanted=name in board.tables.by_job or job is not None,
        last_start=last_start.at / 1e6 or None,
        last_duration=result.duration / 1e6 or None,
        last_outcome=last_outcome,
        last_error=result.error or None,
        failures=result.failures,
        next_due=due,
        overdue_seconds=late if late > OVERDUE_SECONDS else 0.0,
        last_message=result.message or None,
        last_success=record.last_success.at / 1e6 or None,
        unsuccessful_seconds=_unsuccessful_seconds(
            record, result, now, has_next_period=due is not None
        ),
        schedule=schedule,
        zone=zone,
        is_idle=is_periodic and not is_working,
    )


def _rows_by_member(board: Board, local_name: str, name: bytes) -> dict[str, Row]:
    """Return all members' entries for a job, without the leases of removed members."""
    tables = board.tables
    others = tables.by_job.get(name, {})
    rows = {peer.member.name: row for peer, row in others.items() if peer.leased_until is None}
    if name in tables.own:
        rows[local_name] = tables.own[name].row
    return rows


def _next_due(record: JobRecord) -> float | None:
    """Return the start of the next period in seconds, or None if there is none."""
    if record.start.serial > record.mark.serial:  # the key has since run as another kind of job
        return None
    return record.mark.due / 1e6 if 0 < record.mark.due < TIME_MAX else None


def _last_start(record: JobRecord) -> Start:
    """Return the start of the latest run. Until a periodic run ends, only its mark has that."""
    mark = record.mark
    if mark.stage is PeriodStage.BEGUN and mark.serial > record.start.serial:
        return Start(mark.serial, mark.at)
    return record.start


def _schedule_in_words(record: JobRecord, own: Schedule | None) -> tuple[str | None, str | None]:
    """Return the runner's schedule in words and its time zone, as far as they are known."""
    text = record.mark.text
    # A record lacks a long text, and a stored one may lack any. The local call may have the same.
    if own is not None and record.mark.schedule in (0, own.id):
        text = own.text
    return describe_schedule(text) if text else (None, None)


def _unsuccessful_seconds(
    record: JobRecord, result: Result, now: float, *, has_next_period: bool
) -> float:
    """Return the seconds since the first run or period that followed the last success."""
    if result.outcome in (RunOutcome.NONE, RunOutcome.SUCCEEDED):
        return 0.0
    since = result.since
    if not since and has_next_period:  # a stored record in the short form lacks that time
        since = record.last_success.at
    return max(0.0, now - since / 1e6) if since else 0.0
