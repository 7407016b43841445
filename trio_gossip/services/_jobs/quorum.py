"""Counting of peers: leases from a majority of voters, and the acknowledgement of records."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._model.members import MemberState
from trio_gossip.services._jobs.job import matches, tag_text

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip.services._jobs.job import Job, JobSpec, Tag
    from trio_gossip.services._jobs.tables import Peer, Tables

SILENT_SECONDS: Final = 0.5
"""Seconds for which a suspect member may take to acknowledge a job's record. The run then starts
without it, if enough members have the record.
"""

MUTE_SECONDS: Final = 2.5
"""Seconds without a response from most alive members after which a member withdraws its offers,
until they respond. Others may still reach it, and would wait for a claim that it cannot send.
"""


class _Voters(NamedTuple):
    tag: Tag
    peers: list[Peer]
    own_vote: int
    alive: int


class Quorum:
    """The peers whose responses count for a job."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._meta = b""
        self._is_isolated = False
        self._voters: dict[str, _Voters] = {}

    def set_members(self, meta: bytes, *, is_isolated: bool) -> bool:
        """Update the voters, and return whether the number of those that are alive has changed."""
        self._meta = meta
        self._is_isolated = is_isolated
        before, self._voters = self._voters, {}
        # Every entry is renewed, so that the next call can compare it.
        changes = [self._find(each.tag).alive != each.alive for each in before.values()]
        return any(changes)

    def _find(self, tag: Tag) -> _Voters:
        text = tag_text(tag)
        if text not in self._voters:
            peers = [each for each in self._tables.peers.values() if matches(each.member.meta, tag)]
            own_vote = int(matches(self._meta, tag))
            others = 0 if self._is_isolated else sum(map(_is_alive, peers))
            self._voters[text] = _Voters(tag, peers, own_vote, own_vote + others)
        return self._voters[text]

    def alive(self, spec: JobSpec) -> int:
        """Return the number of a job's voters that are alive."""
        return self._find(spec.voters).alive

    def voters_of(self, jobs: Iterable[Job]) -> set[Peer]:
        """Return the peers that vote on any of some jobs."""
        tags = {tag_text(job.spec.voters): job.spec.voters for job in jobs}
        return {peer for tag in tags.values() for peer in self._find(tag).peers}

    def lease_start(self, job: Job, version: int) -> float:
        """Return the latest time at or after which a majority has confirmed a version."""
        if not job.spec.majority_of:
            return math.inf
        voters = self._find(job.spec.voters)
        needed = int(job.spec.majority_of) // 2 + 1 - voters.own_vote  # it may be a float
        times = [peer.echo for peer in voters.peers if peer.seen >= version]
        times += [math.inf for peer in voters.peers if peer.is_legacy and _is_alive(peer)]
        if len(times) < needed:
            return -math.inf
        return sorted(times)[-needed] if needed else math.inf

    def acknowledged(self, jobs: Iterable[Job], now: float) -> list[Job]:
        """Return the jobs whose awaited records all responsive members, and half of all, have.

        For a periodic job, all members that have the job count as much as half. So a job that only
        this member has keeps running even while no member responds.
        """
        tables = self._tables
        peers = [peer for peer in tables.peers.values() if not peer.is_legacy]
        half = len(peers) // 2
        of_half = sorted(peer.seen for peer in peers)[-half] if half else tables.head
        awaited = [peer for peer in peers if now < peer.asked_at + SILENT_SECONDS]
        of_recent = min((peer.seen for peer in awaited), default=tables.head)
        of_alive = min((peer.seen for peer in peers if _is_alive(peer)), default=tables.head)

        def is_enough(job: Job) -> bool:
            version = job.recorded
            holders = tables.by_job.get(job.name, ())
            if version <= min(of_alive, of_half):
                return True
            if job.spec.schedule is None:
                return False
            if self._is_isolated and not holders:  # it still sees the others as alive
                return True
            return version <= of_alive and all(version <= peer.seen for peer in holders)

        return [job for job in jobs if job.recorded <= of_recent and is_enough(job)]

    def reach(self, now: float) -> tuple[bool, bool]:
        """Return whether most alive peers do not respond, and whether most need a relay."""
        peers = [p for p in self._tables.peers.values() if _is_alive(p) and not p.is_legacy]
        silent = sum(now >= peer.asked_at + MUTE_SECONDS for peer in peers)
        return 2 * silent > len(peers), 2 * sum(peer.is_relayed for peer in peers) > len(peers)


def _is_alive(peer: Peer) -> bool:
    return peer.member.state is MemberState.ALIVE
