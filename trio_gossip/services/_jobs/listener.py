"""The interface through which a board tells its owner what it has learned."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip.services._jobs.job import Job
    from trio_gossip.services._jobs.record import JobRecord
    from trio_gossip.services._jobs.wire import Row


class BoardListener:
    """A receiver of a board's news. Its methods run within the board's, and must not change it."""

    def entry_changed(self, name: bytes, row: Row) -> None:
        """Handle a peer's changed entry for a local job."""

    def success_heard(self, peer: Member, name: bytes, record: JobRecord) -> None:
        """Handle a peer's news that a once-only job has succeeded, before it is merged."""

    def copy_arrived(self, name: bytes, held: JobRecord, copy: JobRecord) -> None:
        """Handle a copy of a job's record, before the two are merged."""

    def record_changed(self, name: bytes, record: JobRecord) -> None:
        """Handle a record that a merge has changed."""

    def record_dropped(self, name: bytes, record: JobRecord) -> None:
        """Handle a record that is dropped to make room for another."""

    def job_displaced(self, job: Job) -> None:
        """Handle a finished singleton job that is dropped to make room for another."""

    def decided(self, now: float) -> None:
        """Handle the end of a decision."""
