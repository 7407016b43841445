"""Replication of job tables by versioned deltas.

Each member has a table with one entry (a ``Row``) per job. Only that member writes to the table,
and it sends each peer the changes after the version that the peer has acknowledged.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._util.lru import LRUDict
from trio_gossip.services._jobs.scores import numbers
from trio_gossip.services._jobs.wire import (
    CLAIMS,
    DELETED,
    LEASED,
    RIVALS_MAX,
    TOKEN_MAX,
    Message,
    Row,
    encode,
    has_jobs_service,
    member_id,
    row_size,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip._model.members import Member
    from trio_gossip.services._jobs.scores import Numbers

ROWS_MAX: Final = 16_384
"""Maximum number of jobs per member. A further call raises an error, and a peer's further entries
are not acknowledged.
"""

DROPPED_MAX: Final = 1024
"""Maximum number of removed members that are remembered as having had jobs, so that their entries
are fetched if they return. Beyond it the oldest member is forgotten, and its entries arrive with
its next change.
"""


@attrs.define(eq=False)
class Peer:
    """The replication state for one process of another member.

    Attributes:
        session: Our session number for this peer.
        its_session: The peer's session number for us, or 0 until it has sent a message.
        is_legacy: Whether the peer runs a release without this service.
        had_rows: Whether the peer had jobs when it was last removed. It may not know that we
            dropped them.
        claims: The names of the jobs that the peer claims.
        received: The version up to which we have the peer's entries.
        head: The latest version of the peer's table.
        complete: The last version at which we had all of the peer's entries.
        acked: The version up to which the peer has our entries.
        seen: The latest version of our table that the peer had fully received when it sent the
            state that we hold. Our copy of its table is therefore at least that recent.
        rivals: The rival claimants that the peer reported with ``seen``.
        stamp: The peer's latest clock reading, which we echo.
        echo: Our latest clock reading that the peer has echoed.
        leased_until: Set once the peer is removed. Its leased claims are honoured until this time.
    """

    member: Member
    session: int
    numbers: Numbers
    id: bytes
    is_legacy: bool
    had_rows: bool
    rows: dict[bytes, Row] = attrs.Factory(dict[bytes, Row])
    claims: dict[bytes, None] = attrs.Factory(dict[bytes, None])
    its_session: int = 0
    received: int = 0
    head: int = 0
    complete: int = 0
    acked: int = 0
    seen: int = 0
    rivals: list[bytes] = attrs.Factory(list[bytes])
    stamp: int = 0
    echo: float = -math.inf
    heard_at: float = -math.inf
    leased_until: float | None = None


class Tables:
    """The local job table, replicas of the peers' tables, and their acknowledgements.

    Args:
        changed: Called with each entry of another member that is added, changed or deleted.

    Attributes:
        peers: The other alive and suspect members.
        lingering: Removed members whose leases may not have expired.
        by_job: The entries of ``peers`` and ``lingering``, indexed by job.
        claimants: The subset of ``by_job`` that claims each job.
        own: The local entries with their versions, oldest first.
        head: The version of the local table.
        fence: The highest known fencing token.
    """

    def __init__(self, changed: Callable[[bytes, Row], None]) -> None:
        self.peers: dict[str, Peer] = {}
        self.lingering: list[Peer] = []
        self.by_job: dict[bytes, dict[Peer, Row]] = {}
        self.claimants: dict[bytes, dict[Peer, Row]] = {}
        self.own: dict[bytes, tuple[int, Row]] = {}
        self.head = self.fence = self._last_session = 0
        self._deleted: dict[bytes, int] = {}
        self._dropped: LRUDict[str, None] = LRUDict()
        self._changed = changed

    def next_token(self, wall_us: int) -> int:
        """Return a fencing token above all known tokens, and not below the wall clock."""
        self.fence = min(max(self.fence + 1, wall_us), TOKEN_MAX)
        return self.fence

    def write(self, name: bytes, row: Row) -> None:
        """Set an entry of the local table."""
        if self.own.get(name, (0, DELETED))[1] != row:
            self.head += 1
            self.own.pop(name, None)
            self.own[name] = self.head, row
            self._deleted.pop(name, None)
            if row == DELETED:
                self._deleted[name] = self.head

    def collect_tombstones(self) -> None:
        """Forget deletions that all peers have acknowledged."""
        if self._deleted:
            acks = (peer.acked for peer in self.peers.values() if not peer.is_legacy)
            acked = min(acks, default=self.head)
            for name in [name for name, at in self._deleted.items() if at <= acked]:
                del self._deleted[name], self.own[name]

    def add(self, member: Member, wall_us: int) -> None:
        """Start a session with a member."""
        self._last_session = max(self._last_session + 1, wall_us)
        self.peers[member.name] = Peer(
            member,
            self._last_session,
            numbers(member.name),
            member_id(member),
            is_legacy=not has_jobs_service(member),
            had_rows=member.name in self._dropped,
        )
        self._dropped.pop(member.name, None)

    def remove(self, peer: Peer, leased_until: float) -> None:
        """Drop a peer's entries, but keep its leased claims until ``leased_until``."""
        del self.peers[peer.member.name]
        peer.leased_until = leased_until
        if peer.rows:
            self._dropped.put(peer.member.name, None, DROPPED_MAX)
        held = CLAIMS | LEASED
        self._drop(peer, [name for name, row in peer.rows.items() if row.flags & held != held])
        if peer.rows:
            self.lingering.append(peer)

    def expire(self, now: float) -> float:
        """Drop the expired leases of removed members, and return when the next one expires."""
        soonest = math.inf
        for peer in list(self.lingering):
            assert peer.leased_until is not None, "it was removed"
            if peer.leased_until <= now:
                self._drop(peer, list(peer.rows))
                self.lingering.remove(peer)
            else:
                soonest = min(soonest, peer.leased_until)
        return soonest

    def _drop(self, peer: Peer, names: Iterable[bytes]) -> None:
        for name in names:
            self._set(peer, name, DELETED)

    def _set(self, peer: Peer, name: bytes, row: Row) -> None:
        if row.flags:
            peer.rows[name] = self.by_job.setdefault(name, {})[peer] = row
        elif peer.rows.pop(name, None) is not None:
            _discard(self.by_job, name, peer)
        if row.flags & CLAIMS:
            peer.claims[name] = None
            self.claimants.setdefault(name, {})[peer] = row
        elif name in peer.claims:
            del peer.claims[name]
            _discard(self.claimants, name, peer)
        self._changed(name, row)

    def message_for(
        self, me: Member, peer: Peer, room: int, now: float, *, is_request: bool, is_settled: bool
    ) -> bytes:
        """Encode the changes that a peer lacks, oldest first, in at most ``room`` bytes."""
        rivals = {
            other.id: None
            for name in peer.claims
            for other in self.claimants[name]
            if other is not peer
        }
        message = Message(
            source=me.name,
            target=peer.member.name,
            is_request=is_request,
            is_settled=is_settled,
            life=me.life,
            session=peer.session,
            your_session=peer.its_session,
            base=peer.acked,
            upto=peer.acked,
            head=self.head,
            received=peer.received,
            complete=peer.complete,
            stamp=int(now * 1e6) % 2**64,
            echo=peer.stamp,
            fence=self.fence,
            rivals=list(rivals)[:RIVALS_MAX],
            rows=[],
        )
        if peer.its_session and peer.acked < self.head:
            room -= len(encode(message))
            for name, version, row in self._after(peer.acked):
                room -= row_size(name, row)
                if room < 0:
                    break
                message.rows.append((name, row))
                message.upto = version
            else:
                message.upto = self.head
        return encode(message)

    def _after(self, version: int) -> Iterable[tuple[bytes, int, Row]]:
        found: list[tuple[bytes, int, Row]] = []
        for name, (at, row) in reversed(self.own.items()):
            if at <= version:
                break
            found.append((name, at, row))
        return reversed(found)

    def receive(self, peer: Peer, message: Message, now: float) -> None:
        """Apply a message. Messages may be delayed, duplicated or reordered."""
        if message.session > peer.its_session:  # the peer has dropped its state for us
            peer.its_session = message.session
            peer.received = peer.head = peer.complete = peer.acked = peer.seen = peer.stamp = 0
        is_current = (message.session, message.your_session) == (peer.its_session, peer.session)
        if not is_current or max(message.received, message.complete) > self.head:
            return
        self.fence = max(self.fence, message.fence)
        peer.acked = max(peer.acked, message.received)
        is_latest = message.head >= peer.head
        peer.head = max(peer.head, message.head)
        if message.base <= peer.received < message.upto:
            if not peer.received:
                self._drop(peer, list(peer.rows))
            for name, row in message.rows:
                if name not in peer.rows and row.flags and len(peer.rows) >= ROWS_MAX:
                    return
                self._set(peer, name, row)
            peer.received = message.upto
        if is_latest and peer.received == peer.head and message.stamp >= peer.stamp:
            peer.complete, peer.stamp, peer.heard_at = peer.head, message.stamp, now
            if message.complete >= peer.seen:
                peer.seen, peer.rivals = message.complete, message.rivals
                peer.echo = max(peer.echo, min(message.echo / 1e6, now))


def _discard(index: dict[bytes, dict[Peer, Row]], name: bytes, peer: Peer) -> None:
    del index[name][peer]
    if not index[name]:
        del index[name]
