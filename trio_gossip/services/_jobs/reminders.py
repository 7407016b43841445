"""Passing on the outcome of a once-only job to the members that still wait for it.

The *outcome* is a success, or that the calls have given up. Its author sends it to all members, but
may end before each has it. A member that may run the job would find out at its own attempt. One
that lacks the job's tag would wait for good.

A call ends when it hears the outcome, and its entry goes with it. So each member that knows the
outcome sends it to the peers whose entries stay. That depends on no particular member, and costs
an ordinary run nothing.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.services._jobs.wire import RUNS

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._jobs.archive import Archive
    from trio_gossip.services._jobs.tables import Tables

REMINDER_SECONDS: Final = 2.0
"""Seconds for which the outcome of a once-only job is left to its author, who repeats it several
times meanwhile. Other members then pass it on.
"""


class Reminders:
    """The jobs with an outcome that a peer may have missed.

    Args:
        is_fetching: Returns whether this member is fetching the writes of a finished job.
    """

    def __init__(
        self, tables: Tables, records: Archive, is_fetching: Callable[[bytes], bool]
    ) -> None:
        self._tables = tables
        self._records = records
        self._is_fetching = is_fetching
        self._noted: dict[bytes, None] = {}
        """The jobs whose time starts at the next check."""
        self._due: dict[bytes, float] = {}
        """The time at which each job's outcome is passed on, earliest first."""

    def note(self, name: bytes) -> None:
        """Note that a job's record has changed, or a peer's entry for it."""
        if name not in self._due and self._is_awaited(name):
            self._noted[name] = None

    def hurry(self) -> None:
        """Pass all outcomes on now, because a member is gone or this one is about to be."""
        for name in [*self._due, *self._noted]:
            self._pass_on(name)

    def check(self, now: float) -> float:
        """Pass on the outcomes that are due, and return when the next one is."""
        while self._due:
            name, due_at = next(iter(self._due.items()))
            if now < due_at:
                break
            self._pass_on(name)
        self._due.update(dict.fromkeys(self._noted, now + REMINDER_SECONDS))
        self._noted.clear()
        return next(iter(self._due.values()), math.inf)

    def _pass_on(self, name: bytes) -> None:
        self._due.pop(name, None)
        self._noted.pop(name, None)
        if not self._is_awaited(name):
            return
        if self._is_fetching(name):  # a peer fetches the writes from the member that tells it
            self._noted[name] = None
            return
        for peer, row in self._tables.by_job[name].items():
            # A runner is the author, or gets the outcome with the acknowledgements of its attempt.
            if not (peer.is_removed or row.flags & RUNS):
                self._tables.owe(peer, [name])

    def _is_awaited(self, name: bytes) -> bool:
        """Return whether a job has an outcome, and a peer still has the job."""
        record = self._records[name]
        has_given_up = record.given_up > record.start.serial  # and no attempt has followed
        return (record.is_done or has_given_up) and name in self._tables.by_job
