"""What a member says while jobs or writes wait for hosts. ``services/_jobs/hosts.py`` decides."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._runtime.jobs.reports import first_of
from trio_gossip._util.logs import get_logger
from trio_gossip.services._jobs.hosts import Side
from trio_gossip.services._jobs.job import matches
from trio_gossip.services._jobs.wire import DONE, RUNS
from trio_gossip.services._state.lineage import list_keys

if TYPE_CHECKING:
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip.services._jobs.board import Board
    from trio_gossip.services._jobs.hosts import Wait

logger = get_logger("trio_gossip.jobs")

HOSTS_NAMED_MAX: Final = 8
"""Maximum number of silent hosts that a message names. It counts the others."""

MEMBERS_NAMED_MAX: Final = 32
"""Maximum number of members in the command that a message advises."""


def describe_wait(wait: Wait, now: float) -> str:
    """Return which hosts are silent, when the jobs resume, and how to end the wait."""
    if not wait.hosts:
        return (
            "other hosts may be running the jobs, and this member could ask none of its seeds at"
            " its start: it had no route, link or answer from DNS. Jobs start here when it has"
            " met another host or has had a network for job_patience, or in"
            f" {max(0.0, wait.until - now):.0f} s"
        )
    ending = _describe_end(wait, now, further='"trio-gossip jobs"')
    return f"silent hosts may be running the jobs: {_list_hosts(wait)}. Jobs resume here {ending}"


def describe_wait_of_writes(wait: Wait, now: float) -> str:
    """Return the same for the error of ``confirm``."""
    ending = _describe_end(wait, now, further="the next error")
    return f"the silent hosts are {_list_hosts(wait)}. Writes are confirmed again {ending}"


def _list_hosts(wait: Wait) -> str:
    return first_of(wait.hosts, HOSTS_NAMED_MAX)


def _describe_end(wait: Wait, now: float, *, further: str) -> str:
    """Return how a wait ends. ``further`` is what names the members beyond the limit."""
    command = shlex.join(["trio-gossip", "forget", *wait.members[:MEMBERS_NAMED_MAX]])
    text = (
        f"when members there respond, or in {max(0.0, wait.until - now):.0f} s. If those members"
        f" are down, end the wait with cluster.forget() for each of them, or with: {command}"
    )
    if len(wait.members) > MEMBERS_NAMED_MAX:
        text += f" (then {further} names further members)"
    return text


def is_held_up(board: Board, name: bytes, wait: Wait) -> bool:
    """Return whether a job needs a runner on this side, which it cannot get during a wait."""
    job = board.jobs.get(name)
    if job is not None:
        needs_no_runner = job.is_running or job.is_done or board.has_succeeded(job)
        if needs_no_runner or job.spec.majority_of:
            return False
    elif board.records[name].is_done:
        return False

    # A silent member's entry stays until that member is declared failed, and may be out of date.
    rows = [
        row
        for peer, row in board.tables.by_job.get(name, {}).items()
        if peer.leased_until is None and peer.member.address.host not in wait.hosts
    ]
    is_wanted = job is not None or bool(rows)
    return is_wanted and not any(row.flags & (RUNS | DONE) for row in rows)


class WaitReport:
    """The log lines and the trouble of a member whose own jobs wait for silent hosts."""

    def __init__(self, host: DriverHost, board: Board) -> None:
        self._host = host
        self._board = board
        self._announced: Wait | None = None
        """The latest state of the wait, once it has been logged."""

    def check(self, now: float) -> None:
        """Log the start and the end of a wait. Call this after each decision."""
        wait = self._board.hosts.wait()
        if wait is None:
            self._end(now)
        elif self._announced is not None:
            self._announced = wait
        elif self._board.hosts.side is Side.OUTVOTED:
            return  # this may be a short outage, which stops no job
        elif text := self._describe(wait, now):
            self._announced = wait
            self._host.bump("job_waiting")
            logger.warning("%s", text)

    def describe(self) -> str:
        """Return the advice for the trouble, or an empty string."""
        if self._announced is None:
            return ""
        return self._describe(self._announced, trio.current_time())

    def _describe(self, wait: Wait, now: float) -> str:
        engine = self._host.engine
        if engine.is_leaving:  # it would run nothing anyway
            return ""
        keys = [
            job.spec.key
            for job in self._board.jobs.values()
            if job.calls
            and is_held_up(self._board, job.name, wait)
            and matches(engine.local.meta, job.spec.tag)
        ]
        if not keys:
            return ""
        return f"this member does not run {list_keys(keys)}, because {describe_wait(wait, now)}"

    def _end(self, now: float) -> None:
        wait = self._announced
        self._announced = None
        if wait is None or self._host.engine.is_leaving:
            return
        if not wait.hosts and now >= wait.until:
            logger.warning("jobs start although no other host was found; they can have two runners")
        elif not wait.hosts:
            logger.warning("jobs no longer wait for the network")
        elif now >= wait.until:
            logger.warning(
                "jobs resume although the hosts are still silent; if members run there, a job can"
                " have two runners"
            )
        else:
            logger.warning("jobs resume, because enough silent hosts are back or forgotten")
