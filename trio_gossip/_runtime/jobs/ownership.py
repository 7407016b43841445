"""Key ownership by rendezvous hashing. Members with the same membership view agree on the owner.

Each member has a score for each key, and the member with the highest score owns the key. When a
member fails or leaves, its keys move to the members with the next highest scores, and no other key
moves.
"""

from __future__ import annotations

import struct
from collections.abc import Generator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from trio_gossip._model.members import MemberState
from trio_gossip._model.tags import has_tags
from trio_gossip._runtime.host import Feature
from trio_gossip._util.lru import LRUDict
from trio_gossip.engine.outputs import Remark
from trio_gossip.services._jobs.scores import numbers

if TYPE_CHECKING:
    from trio_gossip._model.events import MemberEvent
    from trio_gossip._runtime.host import Host
    from trio_gossip.services._jobs.job import JobSpec, Tag

RANKINGS_MAX: Final = 64
"""Maximum number of tags whose members are cached. Beyond it the oldest entry is dropped, and
computed again when it is needed.
"""

PREFERRED_MAX: Final = 32
"""Number of members to which ``ask_any`` sends calls while one of them is idle, so that a caller
need not connect to all. Each caller prefers different ones.
"""

_LANE: Final = 64


class Ranking:
    """The rendezvous hash of a fixed set of members.

    With ``a, b`` for the key and ``x, y`` for the member, the score is ``a * x + b * y`` modulo
    2**32. All members are packed into two long integers, 64 bits each, so that two multiplications
    give all scores of a key.

    Args:
        names: The member names, sorted. A tie goes to the first name.
    """

    def __init__(self, names: tuple[str, ...]) -> None:
        self.names = names
        self._x = 0
        self._y = 0
        for index, name in enumerate(names):
            x, y = numbers(name)
            self._x |= x << _LANE * index
            self._y |= y << _LANE * index
        self._size = _LANE // 8 * len(names)
        self._scores = struct.Struct("<" + "I4x" * len(names))

    def owners(self, key: str, count: int) -> list[str]:
        """Return the members with the highest scores for a key, the highest first."""
        a, b = numbers(key)
        data = (a * self._x + b * self._y).to_bytes(self._size, "little")
        if count == 1 and data:
            tops = data[3::8]  # the top byte of each score usually decides, and is faster
            top = max(tops)
            index = tops.index(top)
            if tops.find(top, index + 1) != -1:
                scores = self._scores.unpack(data)
                index = scores.index(max(scores))
            return [self.names[index]]
        scores = self._scores.unpack(data)
        indexes = sorted(range(len(scores)), key=scores.__getitem__, reverse=True)
        return [self.names[index] for index in indexes[:count]]


class _Tagged(NamedTuple):
    """The active members with a tag, at a version of the member table."""

    version: int
    ranking: Ranking
    alive: list[str]


class Ownership(Feature):
    """A cache of members by tag. With memberlist or Serf, rank alone also starts and stops jobs."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._tagged: LRUDict[object, _Tagged] = LRUDict()
        self._jobs: dict[trio.CancelScope, tuple[JobSpec, bool]] = {}
        self._checked = (-1, False)

    def ranking(self, tag: Tag) -> Ranking:
        """Return the ranking of the members that have a tag."""
        return self._find(tag).ranking

    def alive(self, tag: Tag) -> list[str]:
        """Return the names of the members that have a tag, without suspects, which may be dead.

        In a large group, those that this member prefers for its calls come first.
        """
        return self._find(tag).alive

    def _find(self, tag: Tag) -> _Tagged:
        engine = self._host.engine
        wanted = frozenset(tag.items()) if isinstance(tag, Mapping) else tag
        known = self._tagged.get(wanted)
        if known is None or known.version != engine.version:
            found = [each for each in engine.members() if tag is None or has_tags(each.meta, tag)]
            names = tuple(sorted(each.name for each in found))
            ranking = known.ranking if known and known.ranking.names == names else Ranking(names)
            alive = [each.name for each in found if each.state is MemberState.ALIVE]
            if len(alive) > PREFERRED_MAX:
                alive = self._in_order_of_preference(alive)
            known = _Tagged(engine.version, ranking, alive)
            self._tagged.put(wanted, known, RANKINGS_MAX)
        return known

    def _in_order_of_preference(self, names: list[str]) -> list[str]:
        """Return members on a ring, from a start that spreads all callers evenly around it."""
        ours = numbers(self._host.config.name)
        members = self._host.engine.members()
        rank = sum(numbers(each.name) < ours for each in members)
        ring = sorted(names, key=numbers)
        start = rank * len(names) // len(members)
        return ring[start:] + ring[:start]

    def check_size(self, job: JobSpec) -> None:
        """Warn if a job has more voters than its ``majority_of``."""
        if job.majority_of and (alive := len(self.alive(job.voters))) > job.majority_of:
            who = "members" if job.voters is None else "voters"
            text = f"{alive} {who} are alive, more than majority_of={job.majority_of}"
            self._host.remark(
                Remark("majority_of", f"{text}: both sides of a partition could run a job")
            )

    def _is_ours(self, job: JobSpec) -> bool:
        engine = self._host.engine
        if job.majority_of:
            self.check_size(job)
            alive = self.alive(job.voters)
            # An isolated member still sees all others as alive for a while.
            reachable = engine.local.name in alive if engine.is_isolated else len(alive)
            if 2 * reachable <= job.majority_of:
                return False
        return self.ranking(job.tag).owners(job.key, 1) == [engine.local.name]

    @contextmanager
    def until_owner_changes(self, job: JobSpec) -> Generator[bool, None, None]:
        """Yield whether this member owns a job, and cancel the block when that changes."""
        with trio.CancelScope() as scope:
            is_ours = self._is_ours(job)
            self._jobs[scope] = job, is_ours
            try:
                yield is_ours
            finally:
                del self._jobs[scope]

    def member_changed(self, event: MemberEvent) -> None:
        """Cancel the blocks of jobs whose ownership has changed."""
        self.contact_changed()

    def contact_changed(self) -> None:
        """Cancel the blocks of jobs whose ownership has changed."""
        now = self._host.engine.version, self._host.engine.is_isolated
        if now != self._checked:
            self._checked = now
            for scope, (job, was_ours) in self._jobs.items():
                if self._is_ours(job) != was_ours:
                    scope.cancel()

    def end(self) -> None:
        """Cancel all blocks, because the cluster has stopped."""
        for scope in self._jobs:
            scope.cancel()
