"""Set reconciliation of two member tables by bucket digests, usually in three or four packets.

This finds the differing members when the change log cannot explain a digest mismatch. Members are
hashed by name into 64 buckets.

1. The initiator sends the digest of each bucket.

2. For each bucket whose digest differs, the responder lists its active members, as entries of a
   short id and an incarnation.

3. The initiator sends claims about the members that the responder lacks or has in an older version,
   and requests those that it lacks or has in an older version itself.

4. The responder sends claims about the requested members.

If very large tables differ in many buckets, the two members run a push/pull exchange instead.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._util.lru import LRUDict
from trio_gossip._util.token_bucket import TokenBucket
from trio_gossip.codec._native.summary import BUCKETS, ID_BYTES, ROW_BYTES
from trio_gossip.codec.messages import BucketRows, BucketSums, BucketWants
from trio_gossip.engine._plane import MEMBERS
from trio_gossip.engine.membership._digest import bucket_of, id_of, mark_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from trio_gossip._model.addresses import Address
    from trio_gossip.codec.messages import Message
    from trio_gossip.engine._anti_entropy.push_pull import PushPull
    from trio_gossip.engine._claims.builder import ClaimBuilder
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._plane import Ended
    from trio_gossip.engine.membership._table import Entry

ANSWERS_PER_SECOND: Final = 4.0
"""Rate limit and burst size for comparisons that peers start with this member. Excess requests get
no response, and the peer tries again with another member.
"""

COMPARISONS_MAX: Final = 16
"""Maximum number of unfinished comparisons in each role, initiator and responder. Beyond the limit,
the oldest comparison is forgotten and its next packet is refused.
"""

ROW_PACKETS_MAX: Final = 8
"""Maximum number of packets of bucket entries in one response. If more are needed, whole tables are
exchanged over a stream: an entry of seven bytes is much smaller than a full record, but datagrams
have no back-pressure.
"""

RECORDS_MAX: Final = 100
"""Maximum number of claims sent in response to one packet. The next comparison covers the remaining
members. The ids of twice this many members fit in the smallest packet.
"""

INCARNATION_MASK: Final = 2**32 - 1
"""Mask for the low bits of an incarnation, which are compared as serial numbers (RFC 1982). Two
claims about one member are never two billion refutations apart, and if they were, the result would
be an unnecessary record.
"""

ALL_BUCKETS: Final = 2**BUCKETS - 1
"""Bitmask of all buckets. Sent with no entries, it asks the initiator to run a push/pull exchange,
because the tables differ too much.
"""

HEADER_SLACK_BYTES: Final = 16
"""Bytes by which the integers and length prefixes of a response can exceed those of an empty
response.
"""

_DIGESTS: Final = Struct(f">{BUCKETS}I")


@attrs.define
class _Comparison:
    """A comparison that this member started, with its budget of response packets."""

    peer: str
    ended: Ended
    packets_left: int = ROW_PACKETS_MAX


class Buckets:
    """The initiator and the responder of bucket comparisons."""

    def __init__(self, context: Context, claim_builder: ClaimBuilder, push_pull: PushPull) -> None:
        self._context = context
        self._claim_builder = claim_builder
        self._push_pull = push_pull
        self._initiated: LRUDict[int, _Comparison] = LRUDict()
        self._served: LRUDict[tuple[int, str], int] = LRUDict()
        self._tokens = TokenBucket(ANSWERS_PER_SECOND, ANSWERS_PER_SECOND)

    def start(self, peer: str, ended: Ended, *before: Message) -> None:
        """Send the messages in ``before``, then our bucket digests, to a peer (step 1)."""
        context = self._context
        entry = context.table.get(peer)
        assert entry is not None, "the peer of a comparison is not in the table"
        sequence = context.rng.getrandbits(32)
        self._initiated.put(sequence, _Comparison(peer, ended), COMPARISONS_MAX)
        sums = _DIGESTS.pack(*context.table.tally.buckets)
        request = BucketSums(sequence, context.name, sums)
        context.outbox.packets(entry.member.address, peer, [*before, request])

    def on_sums(self, message: BucketSums, source: Address) -> None:
        """Respond to a peer's digests with our entries in the differing buckets (step 2)."""
        context = self._context
        if not context.is_peer(message.source, source):
            context.counters.increment("repair_refused")
            return
        if not self._tokens.try_acquire(context.now):
            context.counters.increment("repair_busy")
            return
        mine = context.table.tally.buckets
        theirs = _DIGESTS.unpack(message.sums)
        differing = [at for at in range(BUCKETS) if mine[at] != theirs[at]]
        responses = [
            BucketRows(message.sequence, context.name, mask, rows)
            for mask, rows in self._entry_packets(differing)
        ]
        self._served.put((message.sequence, message.source), len(responses), COMPARISONS_MAX)
        context.outbox.packets(source, message.source, responses)

    def _entry_packets(self, buckets: list[int]) -> list[tuple[int, bytes]]:
        """Return a bucket bitmask and the encoded entries for each packet of a response.

        If the entries do not fit, return a single pair of ``ALL_BUCKETS`` and no entries, which
        requests a push/pull exchange.
        """
        context = self._context
        empty = context.codec.encode(BucketRows(0, context.name, 0, b""))
        free = context.codec.room(context.fill_limit).free - len(empty) - HEADER_SLACK_BYTES
        found: dict[int, list[bytes]] = {at: [] for at in buckets}
        for mark, entry in self._active():
            entries = found.get(bucket_of(mark))
            if entries is not None:
                entries.append(_encode_entry(mark, entry.member.incarnation))
        packets = [(0, b"")]
        for at, entries in found.items():
            mask, rows = packets[-1]
            if len(rows) + ROW_BYTES * len(entries) > free:
                packets.append((0, b""))
                mask, rows = packets[-1]
            packets[-1] = (mask | 1 << at, rows + b"".join(entries))
        if len(packets) > ROW_PACKETS_MAX or any(len(rows) > free for _, rows in packets):
            return [(ALL_BUCKETS, b"")]
        return packets

    def _active(self) -> Iterator[tuple[int, Entry]]:
        for entry in self._context.table:
            if entry.member.is_active:
                yield mark_of(entry.member.name), entry

    def on_rows(self, message: BucketRows, source: Address) -> None:
        """Compare entries, send what the peer lacks, and request what we lack (step 3)."""
        context = self._context
        comparison = self._initiated.get(message.sequence)
        # Only the peer that we asked may respond, and only from its known address.
        if (
            comparison is None
            or comparison.peer != message.source
            or not context.is_peer(message.source, source)
        ):
            context.counters.increment("repair_refused")
            return
        # A response may take several packets. The budget bounds the work that one can cause.
        comparison.packets_left -= 1
        if not comparison.packets_left:
            del self._initiated[message.sequence]
        if message.buckets == ALL_BUCKETS and not message.rows:
            # The tables differ in too many entries for datagrams.
            context.counters.increment("repair_by_stream")
            self._push_pull.open(source, message.source)
            comparison.ended(True)
            return
        theirs = _decode_entries(message.rows)
        offered: dict[int, str] = {}
        for mark, entry in self._active():
            if not message.buckets >> bucket_of(mark) & 1:
                continue  # This packet says nothing about the member's bucket.
            mine = entry.member.incarnation & INCARNATION_MASK
            version = theirs.get(id_of(mark))
            if version is None or _is_newer(mine, version):
                offered[id_of(mark)] = entry.member.name
            # Ours is at least as new, so there is nothing to request.
            if version is not None and not _is_newer(version, mine):
                del theirs[id_of(mark)]
        # What remains in ``theirs`` is unknown or older here, so we request it.
        comparison.ended(bool(offered or theirs))
        if offered or theirs:
            ids = list(offered)[:RECORDS_MAX]
            wants = BucketWants(
                message.sequence,
                context.name,
                _encode_ids(list(theirs)[:RECORDS_MAX]),
                _encode_ids(ids),
            )
            names = [offered[short_id] for short_id in ids]
            self._send_claims(source, message.source, names, wants)

    def on_wants(self, message: BucketWants, source: Address) -> None:
        """Send claims about the members that a peer requested (step 4).

        Also correct the peer about members that it reported as active but that we know have failed
        or left.
        """
        context = self._context
        key = (message.sequence, message.source)
        if key not in self._served or not context.is_peer(message.source, source):
            context.counters.increment("repair_refused")
            return
        self._served[key] -= 1
        if not self._served[key]:
            del self._served[key]
        wanted = _decode_ids(message.wanted)
        names = [e.member.name for mark, e in self._active() if id_of(mark) in wanted]
        offered = _decode_ids(message.told)
        names += [name for name in self._inactive_names() if id_of(mark_of(name)) in offered]
        self._send_claims(source, message.source, names[:RECORDS_MAX])

    def _inactive_names(self) -> Iterator[str]:
        """Yield the names of members that have failed, left or been reaped."""
        table = self._context.table
        for entry in table:
            if not entry.member.is_active:
                yield entry.member.name
        for name, _ in table.tombstones():
            yield name

    def _send_claims(
        self, address: Address, peer: str, names: Iterable[str], *also: Message
    ) -> None:
        claims = [
            claim
            for name in names
            if (claim := self._claim_builder.current_claim(name)) is not None
        ]
        self._context.counters.increment("repair_told", len(claims))
        self._context.outbox.packets(address, peer, [*claims, *also])


def _is_newer(one: int, other: int) -> bool:
    """Return whether serial number ``one`` is greater than ``other``."""
    return 0 < (one - other) & INCARNATION_MASK < 1 << 31


def _encode_entry(mark: int, incarnation: int) -> bytes:
    version = incarnation & INCARNATION_MASK
    return id_of(mark).to_bytes(ID_BYTES, "big") + version.to_bytes(4, "big")


def _decode_entries(rows: bytes) -> dict[int, int]:
    numbers = (
        int.from_bytes(rows[at : at + ROW_BYTES], "big") for at in range(0, len(rows), ROW_BYTES)
    )
    return {number >> 32: number & INCARNATION_MASK for number in numbers}


def _encode_ids(ids: list[int]) -> bytes:
    return b"".join(short_id.to_bytes(ID_BYTES, "big") for short_id in ids)


def _decode_ids(data: bytes) -> set[int]:
    """Decode a list of member ids, ignoring all but the first ``RECORDS_MAX``."""
    end = min(len(data), RECORDS_MAX * ID_BYTES)
    return {int.from_bytes(data[at : at + ID_BYTES], "big") for at in range(0, end, ID_BYTES)}


class MemberPlane:
    """The member table as a :class:`~trio_gossip.engine._plane.Plane`, for anti-entropy."""

    def __init__(self, context: Context, claim_builder: ClaimBuilder, buckets: Buckets) -> None:
        self.code = MEMBERS
        self._context = context
        self._claim_builder = claim_builder
        self._buckets = buckets

    @property
    def digest(self) -> int:
        """Return the digest of all active members."""
        return self._context.table.tally.digest

    @property
    def changed_at(self) -> float:
        return self._context.table.tally.changed_at

    def explain(self, difference: int) -> list[Message]:
        names = self._context.table.tally.log.explain(difference)
        claims = map(self._claim_builder.current_claim, names)
        return [claim for claim in claims if claim is not None]

    def reconcile(self, peer: str, ended: Ended) -> None:
        self._buckets.start(peer, ended)
