"""The status of jobs as the command line, the live page and the metrics show it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip._model.as_json import Record
    from trio_gossip._runtime.jobs.status import JobStatus

JOB_STATES: Final = ("waiting", "running", "done", "unoffered")
"""The states of a job, in the order in which they are listed. A waiting job has no runner."""

JOB_PROBLEMS: Final = ("two runners", "overdue", "failing")
"""What can be wrong with a job in any state. If several apply, the first is reported."""


def job_state(status: JobStatus) -> str:
    """Return one of ``JOB_STATES``."""
    if status.runners:
        return "running"
    if status.is_done:
        return "done"
    return "waiting" if status.is_wanted else "unoffered"


def job_problem(status: JobStatus) -> str | None:
    """Return one of ``JOB_PROBLEMS``, or None."""
    if len(status.runners) > 1:
        return "two runners"
    if status.overdue_seconds:
        return "overdue"
    if status.failures:
        return "failing"
    return None


def by_urgency(statuses: Iterable[JobStatus]) -> list[JobStatus]:
    """Sort jobs: those with a problem or an unsuccessful run first, and then by state."""

    def rank(status: JobStatus) -> tuple[bool, int, str]:
        is_well = not (job_problem(status) or status.unsuccessful_seconds)
        # False sorts before True.
        return is_well, JOB_STATES.index(job_state(status)), status.key

    return sorted(statuses, key=rank)


def job_records(statuses: Iterable[JobStatus]) -> list[Record]:
    """Return a JSON object for each job, with the jobs that need attention first."""
    return [
        {
            "key": status.key,
            "tag": status.tag,
            "state": job_state(status),
            "problem": job_problem(status),
            "runners": [{"name": name, "token": token} for name, token in status.runners.items()],
            "offers": list(status.offers),
            "last_start": status.last_start,
            "last_duration": status.last_duration,
            "last_outcome": status.last_outcome,
            "last_error": status.last_error,
            "failures": status.failures,
            "next_due": status.next_due,
            "overdue_seconds": status.overdue_seconds,
            "last_message": status.last_message,
            "last_success": status.last_success,
            "unsuccessful_seconds": status.unsuccessful_seconds,
            "schedule": status.schedule,
            "zone": status.zone,
            "is_idle": status.is_idle,
            "wait_reason": status.wait_reason,
            "wait_until": status.wait_until,
        }
        for status in by_urgency(statuses)
    ]
