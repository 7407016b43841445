"""A member's memory of the jobs whose last member has gone, which the live page lists.

A singleton job is never overdue, and its record does not say why nobody offers it. So each member
remembers who had the job last. A job that is withdrawn by a member that stays was removed on
purpose. One that goes with its member is an *orphan*: a deploy may have removed it, or it is
missing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._jobs.record import JobRecord

ORPHANS_MAX: Final = 1024
"""Maximum number of orphans, and separately of withdrawn jobs, that a member remembers. Beyond it
the oldest is dropped, and the live page does not list it.
"""

PARTING_SECONDS: Final = 60.0
"""Seconds after a withdrawal within which the member's end makes the job an orphan. A program that
stops cancels its jobs first, and then drains and leaves.
"""


class LastOffer(NamedTuple):
    """The member that had a job last, and the Unix time at which its entry was deleted."""

    member: str
    until: float


class Orphans:
    """The last offers of the jobs that no member has.

    Attributes:
        held: The last offer of each orphan, by the job's name.
    """

    def __init__(self, wall_us: Callable[[], int], record_of: Callable[[bytes], JobRecord]) -> None:
        self.held: LRUDict[bytes, LastOffer] = LRUDict()
        self._withdrawn: LRUDict[bytes, LastOffer] = LRUDict()
        self._wall_us = wall_us
        self._record_of = record_of

    def is_unfinished(self, name: bytes) -> bool:
        """Return whether a job has had a runner, and the last one's function has not returned."""
        record = self._record_of(name)
        return record.last_success.serial < record.token

    def note_offer(self, name: bytes) -> None:
        """Note that some member has a job."""
        self.held.pop(name, None)
        self._withdrawn.pop(name, None)

    def note_last_deletion(self, name: bytes, member: str, *, is_gone: bool) -> None:
        """Note that the only entry for a job was deleted, by its member or because that is gone."""
        offer = LastOffer(member, self._wall_us() / 1e6)
        if is_gone:
            self._hold(name, offer)
        else:
            self._withdrawn.put(name, offer, ORPHANS_MAX)

    def note_end(self, member: str) -> None:
        """Note that a member has failed, left or been replaced."""
        for name, offer in list(self._withdrawn.items()):
            if offer.member != member:
                continue
            del self._withdrawn[name]
            if self._wall_us() / 1e6 - offer.until < PARTING_SECONDS:
                self._hold(name, offer)

    def _hold(self, name: bytes, offer: LastOffer) -> None:
        if self.is_unfinished(name):  # or a batch of once-only jobs would displace the orphans
            self.held.put(name, offer, ORPHANS_MAX)
