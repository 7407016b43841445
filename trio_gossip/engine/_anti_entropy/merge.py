"""Merging a peer's table into ours, a slice in each turn."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.events import Reason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Dead, Suspect
from trio_gossip.engine._claims.origin import Origin
from trio_gossip.engine.membership._records import STATE_BY_NUMBER, claim_of, describes_same_process

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Record
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._streams.exchanges import Exchange
    from trio_gossip.engine._streams.requests import Requests

SLICE: Final = 128
"""Records merged in one turn: about a quarter of a millisecond."""


@attrs.define
class _Job:
    records: list[Record]
    origin: Origin
    done: Callable[[], None]
    state: bytes
    at: int = 0


class Merge:
    """Turns records into claims, by memberlist's rules.

    * alive: an alive claim.
    * left: the member's own word, a goodbye.
    * suspect or failed: only a suspicion of ours. Hearsay never declares a member failed.
    """

    def __init__(self, context: Context, claims: Claims, requests: Requests) -> None:
        self._context = context
        self._claims = claims
        self.requests = requests
        """Its services have something at the end of tables."""
        self._jobs: dict[int, _Job] = {}

    def shown(self, member: Member) -> Member:
        """A member as a peer is to hear of it."""
        return self._claims.policy.shown(member)

    def start(
        self,
        exchange: Exchange,
        peer: str,
        records: list[Record],
        done: Callable[[], None],
    ) -> None:
        """Merge the ``records`` of an exchange with ``peer``, and then call ``done``."""
        job = exchange.id
        host = exchange.address.host
        called = not exchange.accepted
        origin = Origin(Reason.SYNCED, host=host, peer=peer, names=exchange.names, called=called)
        self._jobs[job] = _Job(records, origin, done, exchange.state)
        self.step(job)

    def step(self, job_id: int) -> None:
        """Timer: merge the next slice; comes again at once until all are merged."""
        context = self._context
        job = self._jobs[job_id]
        for record in job.records[job.at : job.at + SLICE]:
            if not self._is_known(record):
                self._claim(record, job.origin)
        job.at += SLICE
        if job.at < len(job.records):
            context.timers.set(("merge", job_id), context.now)
            return
        del self._jobs[job_id]
        if job.state:
            self.requests.merge(job.state)
        job.done()

    def _is_known(self, record: Record) -> bool:
        """True when both sides hold a member alive in one version: the ordinary case, and
        of most records in a cluster at rest. No rule has anything to say about it.
        """
        context = self._context
        entry = context.table.get(record.name)
        return (
            entry is not None
            and entry.proven == record.incarnation
            and entry.member.state is MemberState.ALIVE
            and describes_same_process(record, entry.member)
            and (entry.member.life != 0 or not record.life)
            and STATE_BY_NUMBER[record.state] is MemberState.ALIVE
            and entry is not context.me
        )

    def _claim(self, record: Record, origin: Origin) -> None:
        state = STATE_BY_NUMBER[record.state]
        if state is MemberState.ALIVE:
            self._claims.alive(claim_of(record), origin)
        elif state is MemberState.LEFT:
            self._claims.accusation(Dead(record.incarnation, record.name, record.name), origin)
        elif not self._claims.policy.listed(record, self._context.table.get(record.name), origin):
            accusation = Suspect(record.incarnation, record.name, self._context.name)
            self._claims.accusation(accusation, origin)
