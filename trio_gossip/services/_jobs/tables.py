"""Replication of job tables and records by versioned deltas.

Each member has a table with one entry (a ``Row``) per job. Only that member writes to the table,
and it sends each peer the changes after the version that the peer has acknowledged.

Records travel in the same sequence of versions, so an acknowledgement covers both. A member owes a
peer a record when it has changed the record itself, when their session starts, and when the peer
has sent an outdated copy. It does not pass on what it has only heard, so a change costs one message
for each member.
"""

from __future__ import annotations

import math
from heapq import merge
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from trio_gossip._model.members import MemberState
from trio_gossip._util.lru import LRUDict
from trio_gossip.services._jobs.record import TIME_MAX, TOKEN_MAX, JobRecord, Mark, without_details
from trio_gossip.services._jobs.record import merge as merge_records
from trio_gossip.services._jobs.scores import numbers
from trio_gossip.services._jobs.wire import (
    CLAIMS,
    DELETED,
    LEASED,
    NO_PERIOD,
    RIVALS_MAX,
    RUNS,
    Message,
    Period,
    Row,
    encode,
    has_jobs_service,
    member_id,
    record_size,
    row_size,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip._model.members import Member
    from trio_gossip.services._jobs.records import Records
    from trio_gossip.services._jobs.scores import Numbers

ROWS_MAX: Final = 16_384
"""Maximum number of jobs per member. A further job displaces the oldest singleton job that has
returned there (``job_forgotten``), which another member may then run. If there is none, the call
raises an error. A peer's further entries are not acknowledged.
"""

HEIRS: Final = 3
"""Number of members to which a leaving member sends the records of jobs that nobody else offers."""

DROPPED_MAX: Final = 1024
"""Maximum number of removed members that are remembered as having had jobs, so that their entries
are fetched if they return. Beyond it the oldest member is forgotten, and its entries arrive with
its next change.
"""


class OwnEntry(NamedTuple):
    """An entry of the local table, with the version at which it last changed."""

    version: int
    row: Row


_NO_ENTRY: Final = OwnEntry(0, DELETED)


class _Change(NamedTuple):
    """A job's entry that a peer lacks, and whether its record goes with it. Oldest sorts first."""

    version: int
    name: bytes
    has_record: bool


@attrs.define(eq=False)
class Peer:
    """The replication state for one process of another member.

    Attributes:
        session: Our session number for this peer.
        its_session: The peer's session number for us, or 0 until it has sent a message.
        is_legacy: Whether the peer runs a release without this service.
        keeps_records: Whether its release has records. This is assumed until it sends a message.
        keeps_details: Whether its records have all fields.
        had_rows: Whether the peer had jobs when it was last removed. It may not know that we
            dropped them.
        claims: The names of the jobs that the peer claims.
        received: The version up to which we have the peer's entries.
        head: The latest version of the peer's table.
        complete: The last version at which we had all of the peer's entries.
        acked: The version up to which the peer has our entries.
        sent: The version that our last request asked it to acknowledge.
        seen: The latest version of our table that the peer had fully received when it sent the
            state that we hold. Our copy of its table is therefore at least that recent.
        rivals: The rival claimants that the peer reported with ``seen``.
        stamp: The peer's latest clock reading, which we echo.
        echo: Our latest clock reading that the peer has echoed.
        heard_at: The time of the last message that left our copy of its table complete.
        owed: The version at which each record was queued for the peer, oldest first.
        wanted: The version of the last record that was queued for it.
        asked_at: The time of the first request that it has not responded to.
        is_relayed: Whether it has lately had to respond through another member.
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
    keeps_records: bool = True
    keeps_details: bool = True
    its_session: int = 0
    received: int = 0
    head: int = 0
    complete: int = 0
    acked: int = 0
    sent: int = 0
    seen: int = 0
    rivals: list[bytes] = attrs.Factory(list[bytes])
    stamp: int = 0
    echo: float = -math.inf
    heard_at: float = -math.inf
    owed: dict[bytes, int] = attrs.Factory(dict[bytes, int])
    wanted: int = 0
    asked_at: float = math.inf
    is_relayed: bool = False
    leased_until: float | None = None


class Tables:
    """The local job table, replicas of the peers' tables, and their acknowledgements.

    Args:
        records: The records, which are updated from the peers' messages.
        changed: Called with each entry of another member that is added, changed or deleted.

    Attributes:
        peers: The other alive and suspect members.
        lingering: Removed members whose leases may not have expired.
        by_job: The entries of ``peers`` and ``lingering``, indexed by job.
        claimants: The subset of ``by_job`` that claims each job.
        own: The local entries with their versions, oldest first.
        head: The version of the local table.
        urgent: The last version with a change that peers must get without asking.
        fence: The highest known fencing token.
    """

    def __init__(self, records: Records, changed: Callable[[bytes, Row], None]) -> None:
        self.peers: dict[str, Peer] = {}
        self.lingering: list[Peer] = []
        self.by_job: dict[bytes, dict[Peer, Row]] = {}
        self.claimants: dict[bytes, dict[Peer, Row]] = {}
        self.own: dict[bytes, OwnEntry] = {}
        self.head = 0
        self.urgent = 0
        self.fence = 0
        self._last_session = 0
        self._records = records
        self._deleted: dict[bytes, int] = {}
        """The versions of the deletions in ``own``, oldest first."""
        self._disputed: dict[bytes, None] = {}
        """The jobs that have more than one entry in ``claimants``."""
        self._dropped: LRUDict[str, None] = LRUDict()
        """The names of removed members that had entries."""
        self._changed = changed

    def next_token(self, wall_us: int) -> int:
        """Return a fencing token above all known tokens, and not below the wall clock."""
        self.fence = min(max(self.fence + 1, wall_us), TOKEN_MAX)
        return self.fence

    def write(self, name: bytes, row: Row) -> None:
        """Set an entry of the local table. A change of only the period waits for a message."""
        before = self.own.get(name, _NO_ENTRY).row
        if before != row:
            self.head += 1
            if (before.flags, before.token) != (row.flags, row.token):
                self.urgent = self.head
            self.own.pop(name, None)  # the entry moves to the end, to keep the order of versions
            self.own[name] = OwnEntry(self.head, row)
            self._deleted.pop(name, None)
            if row == DELETED:
                self._deleted[name] = self.head

    def learn(self, name: bytes, record: JobRecord) -> None:
        """Merge a copy that has not come in a message into a job's record."""
        self.fence = max(self.fence, record.newest)
        self._records.merge(name, record)

    def publish(self, name: bytes, record: JobRecord) -> None:
        """Merge a copy into a job's record, and send the result to all peers."""
        self.learn(name, record)
        self.head += 1
        for peer in self.peers.values():
            _queue(peer, name, self.head)

    def _owe(self, peer: Peer, names: Iterable[bytes]) -> None:
        """Queue records for one peer. Each has its own version, so a message can end after any."""
        for name in names:
            self.head += 1
            _queue(peer, name, self.head)

    def _for_new_session(self, peer: Peer) -> list[bytes]:
        """Return the jobs whose records a peer gets when its session starts.

        A success or a schedule keeps work from being repeated, so every member sends those. Any
        other record is left to the job's runner, if a third member runs the job.
        """
        if not peer.keeps_records:
            return []
        return [
            name
            for name, record in self._records.held.items()
            if record.is_done or record.mark.serial or not self._is_sent_by_runner(name, peer)
        ]

    def _is_sent_by_runner(self, name: bytes, receiver: Peer) -> bool:
        """Return whether a third member runs a job, and so sends its record to the receiver."""
        return any(
            peer is not receiver and peer.keeps_records and row.flags & RUNS
            for peer, row in self.claimants.get(name, {}).items()
        )

    def bequeath(self) -> None:
        """Send the newest peers the records that no other member has a reason to spread."""
        names = [name for name in self._records.held if name not in self.by_job]
        peers = [peer for peer in self.peers.values() if peer.keeps_records and not peer.is_legacy]
        for peer in peers[-HEIRS:]:
            self._owe(peer, names)

    def unsent(self) -> list[int]:
        """Return the number of records that each alive peer has yet to acknowledge."""
        peers = (peer for peer in self.peers.values() if not peer.is_legacy)
        return [len(peer.owed) for peer in peers if peer.member.state is MemberState.ALIVE]

    def collect_tombstones(self) -> None:
        """Forget deletions that all peers have acknowledged."""
        if self._deleted:
            acks = (peer.acked for peer in self.peers.values() if not peer.is_legacy)
            acked = min(acks, default=self.head)
            for name in list(takewhile(lambda name: self._deleted[name] <= acked, self._deleted)):
                del self._deleted[name], self.own[name]

    def add(self, member: Member, wall_us: int) -> None:
        """Start a session with a member."""
        # The wall clock puts the number above those of an earlier process with our name.
        self._last_session = max(self._last_session + 1, wall_us)
        peer = Peer(
            member,
            self._last_session,
            numbers(member.name),
            member_id(member),
            is_legacy=not has_jobs_service(member),
            had_rows=member.name in self._dropped,
        )
        self.peers[member.name] = peer
        self._dropped.pop(member.name, None)
        self._owe(peer, self._for_new_session(peer))

    def remove(self, peer: Peer, leased_until: float) -> None:
        """Drop a peer's entries, but keep its leased claims until ``leased_until``."""
        del self.peers[peer.member.name]
        peer.leased_until = leased_until
        peer.owed.clear()
        for name in peer.claims:  # it may have started without our hearing of it
            self._note_token(name, peer.rows[name].token)
        if peer.rows:
            self._dropped.put(peer.member.name, None, DROPPED_MAX)
        leased = CLAIMS | LEASED
        self._drop(peer, [name for name, row in peer.rows.items() if row.flags & leased != leased])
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
        """Apply a new, changed or deleted entry of a peer."""
        self._index(peer, name, row)
        # A claim that is still waiting may never run, so its token stays out of the record.
        is_waiting_claim = row.flags & CLAIMS and not row.flags & RUNS
        if row.token and not is_waiting_claim:
            self._note_token(name, row.token)
        if row.flags and not peer.keeps_records:
            self._exchange_periods(peer, name, row)
        self._records.review(name)
        self._changed(name, row)

    def _index(self, peer: Peer, name: bytes, row: Row) -> None:
        """Store a peer's entry in each index to which it belongs, and remove it from the others."""
        if row.flags:
            peer.rows[name] = row
            self.by_job.setdefault(name, {})[peer] = row
        elif name in peer.rows:  # an entry without flags is a deletion
            del peer.rows[name]
            _discard(self.by_job, name, peer)
        if row.flags & CLAIMS:
            peer.claims[name] = None
            self.claimants.setdefault(name, {})[peer] = row
        elif name in peer.claims:
            del peer.claims[name]
            _discard(self.claimants, name, peer)
        if len(self.claimants.get(name, ())) > 1:
            self._disputed[name] = None
        else:
            self._disputed.pop(name, None)

    def _note_token(self, name: bytes, token: int) -> None:
        if token > self._records[name].token:
            self._records.merge(name, JobRecord(token))

    def _exchange_periods(self, peer: Peer, name: bytes, row: Row) -> None:
        """Learn the period of a release without records, or correct it."""
        record = self._records[name]
        period = row.period
        if period.serial and period.start <= TIME_MAX:  # the wire format does not limit this time
            mark = Mark(period.start, period.serial, origin=period.serial)
            # A runner that has begun an earlier period at a later serial shows that a clock was
            # wrong. That sets the schedule back, as a runner with records would.
            has_gone_back = mark.serial > record.mark.serial and mark.period < record.mark.period
            if has_gone_back and row.flags & RUNS:
                set_back = JobRecord(epoch=mark.serial, resume=record.position, mark=mark)
                self._records.merge(name, set_back)
            elif mark.serial >= record.epoch:  # a period from before a set-back would undo it
                self._records.merge(name, JobRecord(epoch=record.epoch, mark=mark))
        if period < self._outgoing(name).period:
            self._owe(peer, [name])  # such a peer gets the entry without the record

    def _outgoing(self, name: bytes) -> Row:
        """Return the local entry of a job as it is sent."""
        row = self.own.get(name, _NO_ENTRY).row
        if not row.period.serial:
            return row
        mark = self._records[name].mark
        is_late_attempt = 0 < mark.due <= mark.at  # the next period had already begun
        if is_late_attempt and mark.period > 1:  # the serial below must not be 0
            # A release without records keeps the period with the highest serial, so a late attempt
            # would make it forget a later period. It never catches up, so it needs no such attempt.
            return row._replace(period=Period(mark.period - 1, mark.period - 1))
        return row._replace(period=Period(mark.origin, mark.period) if mark.origin else NO_PERIOD)

    def message_for(
        self, me: Member, peer: Peer, room: int, now: float, *, is_request: bool, is_settled: bool
    ) -> bytes:
        """Encode the changes that a peer lacks, oldest first, in at most ``room`` bytes."""
        rivals = {  # the other claimants of the jobs that the peer claims
            other.id: None
            for name in self._disputed
            if name in peer.claims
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
        if peer.its_session and peer.acked < self.head:  # without its session, it would ignore them
            self._fill(message, peer, room - len(encode(message)))
        if is_request:
            peer.sent = max(self.urgent, peer.wanted)
        return encode(message)

    def _fill(self, message: Message, peer: Peer, room: int) -> None:
        """Add the changes that fit. A record follows the current entry of its job."""
        rows: dict[bytes, Row] = {}
        owed = (_Change(version, name, peer.keeps_records) for name, version in peer.owed.items())
        for version, name, has_record in merge(self._changes_after(peer.acked), owed):
            row = self._outgoing(name)
            if name not in rows:  # a job may have both a changed entry and an owed record
                room -= row_size(name, row)
            record = self._records.held.get(name) if has_record else None
            if record is not None:
                if not peer.keeps_details:
                    record = without_details(record)
                room -= record_size(record)
            if room < 0:
                break
            rows[name] = row
            message.upto = version
            if record is not None:
                message.records[name] = record
        else:  # everything fits; any later versions were records for other peers
            message.upto = self.head
        message.rows = list(rows.items())

    def backlog(self, peer: Peer, most: int) -> int:
        """Return the number of changes that a peer lacks. The count may stop at ``most``."""
        newest = islice(reversed(self.own.values()), most)
        lacking = takewhile(lambda entry: entry.version > peer.acked, newest)
        return len(peer.owed) + sum(1 for _ in lacking)

    def _changes_after(self, version: int) -> Iterable[_Change]:
        """Return the changes of local entries after a version, oldest first."""
        found: list[_Change] = []
        for name, entry in reversed(self.own.items()):
            if entry.version <= version:
                break
            found.append(_Change(entry.version, name, has_record=False))
        return reversed(found)

    def receive(self, peer: Peer, message: Message, now: float) -> None:
        """Apply a message. Messages may be delayed, duplicated or reordered."""
        self._update_sessions(peer, message)
        if message.session != peer.its_session or message.your_session != peer.session:
            return  # its versions refer to state that one side has dropped
        if max(message.received, message.complete) > self.head:
            return  # it acknowledges a version that our table has never had
        self.fence = max(self.fence, message.fence)
        if message.received > peer.acked:
            peer.acked = message.received
            for name in list(takewhile(lambda name: peer.owed[name] <= peer.acked, peer.owed)):
                del peer.owed[name]

        # A message that was overtaken must not bring back an older stamp or list of rivals.
        is_latest = message.head >= peer.head and message.stamp >= peer.stamp
        peer.head = max(peer.head, message.head)
        # The changes apply only if they leave no gap after those that we have, and add to them.
        if message.base <= peer.received < message.upto:
            if not self._apply_rows(peer, message):
                return  # entries that were not stored must not be acknowledged
            self._apply_records(peer, message)
            peer.received = message.upto

        # A claim is safe only if its acknowledgement comes with everything that the peer had
        # written by then. So the acknowledgement counts only when our copy is complete.
        if is_latest and peer.received == peer.head:
            peer.complete = peer.head
            peer.stamp = message.stamp
            peer.heard_at = now
            if message.complete >= peer.seen:  # the rivals can change while the version stays
                peer.seen = message.complete
                peer.rivals = message.rivals
                # An echo from the future must not extend a lease.
                peer.echo = max(peer.echo, min(message.echo / 1e6, now))

    def _update_sessions(self, peer: Peer, message: Message) -> None:
        """Restart the replication if a message shows that either side needs a new session."""
        if message.session > peer.its_session:  # the peer has dropped its state for us
            peer.its_session = message.session
            peer.keeps_records = message.keeps_records
            peer.keeps_details = message.keeps_details
            self._restart(peer)
        if peer.session < message.your_session < TOKEN_MAX:
            # An earlier process with our name had a clock that was ahead. The peer would ignore us
            # until our number exceeds that process's. The bound keeps the new number encodable.
            self._last_session = max(self._last_session, message.your_session) + 1
            peer.session = self._last_session
            self._restart(peer)

    def _apply_rows(self, peer: Peer, message: Message) -> bool:
        """Apply a message's entries. Return False if the peer has more than ``ROWS_MAX``."""
        if not peer.received:  # a new session sends the whole table, which replaces our old copy
            self._drop(peer, list(peer.rows))
        for name, row in message.rows:
            is_new = row.flags and name not in peer.rows
            if is_new and len(peer.rows) >= ROWS_MAX:
                return False
            self._set(peer, name, row)
        return True

    def _apply_records(self, peer: Peer, message: Message) -> None:
        """Merge a message's records, and queue ours for the peer where they know more."""
        for name, record in message.records.items():
            known = self._records.merge(name, record)
            if not peer.keeps_details:
                # Compare with the copy that this peer would have after receiving ours. It cannot
                # forget a job, so the two of us would otherwise exchange copies for ever.
                known = without_details(merge_records(record, without_details(known)))
            if known == record:
                peer.owed.pop(name, None)
            else:
                self._owe(peer, [name])

    def _restart(self, peer: Peer) -> None:
        """Replicate from the start in both directions. The peer's old entries stay until then."""
        peer.received = 0
        peer.head = 0
        peer.complete = 0
        peer.acked = 0
        peer.seen = 0
        peer.stamp = 0
        peer.owed.clear()
        self._owe(peer, self._for_new_session(peer))


def _queue(peer: Peer, name: bytes, version: int) -> None:
    if not peer.is_legacy:
        peer.owed.pop(name, None)  # the record moves to the end, to keep the order of versions
        peer.owed[name] = version
        peer.wanted = version


def _discard(index: dict[bytes, dict[Peer, Row]], name: bytes, peer: Peer) -> None:
    del index[name][peer]
    if not index[name]:
        del index[name]
