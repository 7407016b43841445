"""Incremental merging of a peer's member table into the local table, one slice per turn."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.events import Reason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Dead, Suspect
from trio_gossip.engine._claims.origin import ClaimOrigin
from trio_gossip.engine.membership._records import STATE_BY_NUMBER, claim_of, describes_same_process

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Record
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._streams.exchanges import Exchange
    from trio_gossip.engine._streams.requests import Requests

SLICE: Final = 128
"""Number of records merged per turn, which takes about a quarter of a millisecond."""


@attrs.define
class _Job:
    records: list[Record]
    origin: ClaimOrigin
    done: Callable[[], None]
    state: bytes
    at: int = 0


class Merge:
    """The conversion of a peer's records into claims, by memberlist's rules.

    * An alive record becomes an alive claim.
    * A left record becomes the member's own leave message.
    * A suspect or failed record causes at most a local suspicion. A peer's table alone never
      declares a member failed.
    """

    def __init__(self, context: Context, claims: Claims, requests: Requests) -> None:
        self._context = context
        self._claims = claims
        self.requests = requests
        """The services, which append their own state to each table."""
        self._jobs: dict[int, _Job] = {}

    def shown(self, member: Member) -> Member:
        """Return a member as it should appear in a table that is sent to a peer."""
        return self._claims.policy.shown(member)

    def start(
        self,
        exchange: Exchange,
        peer: str,
        records: list[Record],
        done: Callable[[], None],
    ) -> None:
        """Start merging the ``records`` from ``peer``, and call ``done`` when finished."""
        job = exchange.id
        host = exchange.address.host
        called = not exchange.accepted
        origin = ClaimOrigin(
            Reason.SYNCED, host=host, peer=peer, names=exchange.names, called=called
        )
        self._jobs[job] = _Job(records, origin, done, exchange.state)
        self.step(job)

    def step(self, job_id: int) -> None:
        """Merge the next slice, and set an immediate timer if records remain."""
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
        if job.origin.peer and not job.origin.called:
            self.requests.visited(job.origin.peer, job.state)
        job.done()

    def _is_known(self, record: Record) -> bool:
        """Return whether both sides have this member alive, with the same incarnation and data.

        This is the fast path: it is true for most records in a stable cluster, and no rule would
        change anything for such a record.
        """
        context = self._context
        entry = context.table.get(record.name)
        return (
            entry is not None
            and entry.proven == record.incarnation
            and entry.member.state is MemberState.ALIVE
            and describes_same_process(record, entry.member)
            # A record that fills in a missing ``life`` or ``features`` is news, even at the same
            # incarnation; see ``Claims._learn_process``.
            and (entry.member.life != 0 or not record.life)
            and (entry.member.features != 0 or not record.features)
            and STATE_BY_NUMBER[record.state] is MemberState.ALIVE
            # Only a precaution: ``Refutation.on_own_alive`` ignores an identical claim too, but it
            # alone decides which claims about this member need a refutation.
            and entry is not context.me
        )

    def _claim(self, record: Record, origin: ClaimOrigin) -> None:
        state = STATE_BY_NUMBER[record.state]
        if state is MemberState.ALIVE:
            self._claims.alive(claim_of(record), origin)
        elif state is MemberState.LEFT:
            self._claims.accusation(Dead(record.incarnation, record.name, record.name), origin)
        elif not self._claims.policy.intercept_record(
            record, self._context.table.get(record.name), origin
        ):
            accusation = Suspect(record.incarnation, record.name, self._context.name)
            self._claims.accusation(accusation, origin)
