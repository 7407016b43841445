"""The codec for version 1 of the native wire format: CBOR arrays in datagrams and stream frames.

A packet is ``[version, message, ...]``, and a message is ``[code, field, ...]``. A frame is a
four-byte big-endian length followed by ``[version, code, field, ...]``. ``docs/internals/wire.md``
specifies the format.

A malformed message invalidates its whole packet. A message with an unknown code is skipped, so that
new message types can be added without changing the version.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final

from cbor2 import dumps

from trio_gossip._util.exports import exported_from
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native import fields
from trio_gossip.codec._native.cbor import load_arrays_untrusted, load_short_array
from trio_gossip.codec._native.fast_path import (
    read_probe,
    read_updates,
    write_ack,
    write_ping,
    write_update,
)
from trio_gossip.codec._native.fields import pack_address, pack_voucher
from trio_gossip.codec._native.frames import FRAME_CODERS, FrameDecoder, frame_header
from trio_gossip.codec._native.sealed import is_sealed_packet
from trio_gossip.codec._native.summary import (
    BUCKETS,
    ID_BYTES,
    ROW_BYTES,
    SUM_BYTES,
    ack_summary,
    ping_summary,
)
from trio_gossip.codec._native.version import WIRE_VERSION
from trio_gossip.codec.messages import (
    ACCUSERS_MAX,
    AGE_MS_MAX,
    BUDGET_MS_MAX,
    EVIDENCE_MAX,
    LAZY_PUSH_BYTES_MAX,
    Ack,
    Alive,
    Announce,
    Belongs,
    Broadcast,
    BucketRows,
    BucketSums,
    BucketWants,
    Conflict,
    Dead,
    Frame,
    IndirectPing,
    Leave,
    Message,
    Nack,
    Ping,
    ServiceNews,
    Suspect,
    Unknown,
    UserMessage,
)

PARTS_MAX: Final = 127
"""Maximum number of messages in a packet, chosen so that the array's head takes at most two bytes.
Further messages go in the next packet, and an incoming packet with more messages is dropped.
"""

PACKET_BYTES_MAX: Final = 65507
"""Maximum payload of a UDP datagram over IPv4, in bytes. A larger packet is dropped."""

CHUNK_BYTES: Final = 64 * 1024
"""Number of bytes of a reliable message in each frame. It is small compared with the maximum frame
size, so that a slow link shows progress often.
"""

CLAIMS_KEPT: Final = 4096
"""Maximum number of decoded alive messages in the cache that all engines of a process share. The
least recently used message is evicted, and decoded again when needed.
"""

_URGENT_CODES: Final = 4
"""Number of message codes, counting from 0, that belong to probes: ping, indirect ping, ack and
nack.
"""

_SHORT_HEAD_PARTS: Final = 22
"""Largest number of messages for which the packet's array head takes one byte rather than two."""


class PacketRoom:
    """The exact space remaining in a native packet."""

    __slots__ = ("count", "free")

    def __init__(self, packet_limit: int) -> None:
        self.free = packet_limit - 2
        self.count = 0

    def take(self, size: int) -> bool:
        """Reserve ``size`` bytes for a message, and return whether the message fits."""
        cost = size + 1 if self.count == _SHORT_HEAD_PARTS else size
        if cost > self.free or self.count == PARTS_MAX:
            return False
        self.free -= cost
        self.count += 1
        return True


@exported_from("trio_gossip.codec")
class NativeCodec:
    """The :class:`~trio_gossip.codec.Codec` for the native wire format.

    Args:
        cluster: The name of the cluster. If it is not empty, each packet carries a cluster id
            derived from the name, and packets from clusters with other names are rejected.
    """

    def __init__(self, cluster: str = "") -> None:
        self.belong(fields.cluster_mark(cluster))

    def belong(self, cluster: bytes) -> None:
        """Set the cluster id that outgoing packets carry and incoming packets are checked
        against.
        """
        self._cluster = cluster
        self._mark = self.encode(Belongs(cluster)) if any(cluster) else b""

    def encode(self, message: Message) -> bytes:
        """Encode a message."""
        return _ENCODERS[type(message)](message)

    def room(self, packet_limit: int) -> PacketRoom:
        """Return the space in an empty packet, after reserving room for the cluster id."""
        room = PacketRoom(packet_limit)
        if self._mark:
            room.take(len(self._mark))
        return room

    def pack(self, parts: Sequence[bytes]) -> bytes:
        """Combine encoded messages into a packet, and append the cluster id if there is one."""
        if self._mark:
            parts = (*parts, self._mark)
        return _PACKET_HEADS[len(parts)] + b"".join(parts)

    def unpack_untrusted(self, data: bytes) -> list[Message]:
        """Decode and validate a packet, and return its messages."""
        if len(data) > PACKET_BYTES_MAX:
            raise DecodeError("oversized")
        count, start = _packet_count(data)
        # Our own cluster mark is recognized by its bytes, and needs no decoding. A mark that is the
        # only message is decoded like any other, so that the result is never an empty list.
        if self._mark and count > 1 and data.endswith(self._mark):
            data = data[: -len(self._mark)]
            count -= 1
        # Fast paths for the usual packets: one probe message, one short message, or only updates.
        # Each returns None for anything else, which is left to the general decoder.
        if count == 1:
            probe = read_probe(data, start)
            if probe is not None:
                return [probe]
            short = load_short_array(data, start)
            if short is not None:
                return [_decode_message(short)]
        updates = read_updates(data, start, count)
        if updates is not None:
            return updates
        messages = [_decode_message(item) for item in load_arrays_untrusted(data, start, count)]
        # A mark that was not removed above differs from ours, or this member has none yet. A
        # packet without a mark passes: a member that was given no cluster name may join a named
        # cluster, and sends no mark until it has adopted the id (see docs/internals/wire.md,
        # "Cluster id").
        last = messages[-1]
        if type(last) is Belongs and fields.are_other_clusters(last.cluster, self._cluster):
            raise DecodeError("cluster")
        return messages

    def is_urgent(self, data: bytes) -> bool:
        """Return whether the packet's first message is a ping, indirect ping, ack or nack.

        The message's code follows the packet's head, the version and the message's head.
        """
        at = 4 if data[:1] == b"\x98" else 3
        return len(data) > at and data[at] < _URGENT_CODES and data[at - 2] == WIRE_VERSION

    def encode_frame(self, frame: Frame) -> bytes:
        """Encode a frame with its length prefix."""
        body = dumps([WIRE_VERSION, frame.code, *FRAME_CODERS[frame.code][1](frame)])
        return frame_header(len(body)) + body

    @property
    def chunk_bytes(self) -> int:
        """Return the number of bytes of a reliable message that are sent in each frame."""
        return CHUNK_BYTES

    def stream_decoder(self, *, accepted: bool) -> FrameDecoder:
        """Return a new frame decoder. The format is the same in both directions of a stream."""
        return FrameDecoder()


def _packet_count(data: bytes) -> tuple[int, int]:
    """Return the number of messages that a packet declares, and the offset of the first message.

    Raises:
        DecodeError: The packet's head is malformed, or has another version.
    """
    if len(data) < 3:
        raise DecodeError("cbor")
    items = data[0] - 0x80
    start = 1
    if data[0] == 0x98:
        items = data[1]
        start = 2
    elif items > 23:
        items = 0
    if not 2 <= items <= PARTS_MAX + 1:
        raise DecodeError("sealed" if is_sealed_packet(data) else "shape")
    if data[start] != WIRE_VERSION:
        raise DecodeError("version" if data[start] < 0x1C else "shape")
    return items - 1, start + 1


def _decode_message(item: list[Any]) -> Message:
    code: object = item[0]
    if type(code) is not int or not 0 <= code <= 255:
        raise DecodeError("shape")
    if code >= len(_DECODERS):
        if code == Belongs.code and len(item) == 2:
            return Belongs(fields.data(item[1], 4))
        # Skip an unsupported message type; the rest of the packet is still valid.
        return Unknown(code)
    lengths, decode = _DECODERS[code]
    if len(item) not in lengths:
        raise DecodeError("shape")
    return decode(item)


def _ping(f: list[Any]) -> Ping:
    return Ping(
        fields.uint32(f[1]),
        fields.name(f[2]),
        fields.name(f[3]),
        fields.optional_address(f[4]),
        ping_summary(f[5]) if len(f) == 6 else b"",
    )


def _ack(f: list[Any]) -> Ack:
    return Ack(
        fields.uint32(f[1]),
        fields.data(f[2], PACKET_BYTES_MAX),
        ack_summary(f[3]) if len(f) == 4 else b"",
    )


def _indirect_ping(f: list[Any]) -> IndirectPing:
    budget = fields.uint32(f[5])
    if budget > BUDGET_MS_MAX:
        raise DecodeError("field")
    return IndirectPing(
        fields.uint32(f[1]),
        fields.name(f[2]),
        fields.address(f[3]),
        fields.name(f[4]),
        budget,
        fields.flag(f[6]),
        fields.optional_address(f[7]),
    )


@lru_cache(maxsize=CLAIMS_KEPT, typed=True)
def _alive(*f: Any) -> Alive:
    """Decode an alive message, with a cache because gossip delivers most of them repeatedly.

    The results are shared, so they must not be modified. The cache is ``typed`` because ``True``
    equals 1 but is not a valid incarnation.
    """
    return Alive(
        fields.incarnation(f[1]),
        fields.name(f[2]),
        fields.address(f[3]),
        fields.meta(f[4]),
        fields.versions(f[5]),
        *fields.unpack_voucher(f[6]),
    )


def _cached_alive(f: list[Any]) -> Alive:
    try:
        return _alive(*f)
    except TypeError as error:
        # An empty array passes the CBOR checks as an item, but is not hashable.
        raise DecodeError("field") from error


def _evidence(value: object, minimum: int = 0) -> int:
    number = fields.uint8(value)
    if not minimum <= number <= EVIDENCE_MAX:
        raise DecodeError("field")
    return number


def _suspect(f: list[Any]) -> Suspect:
    suspect = Suspect(fields.incarnation(f[1]), fields.name(f[2]), fields.name(f[3]))
    if len(f) > 4:
        suspect.evidence = _evidence(f[4])
        suspect.age = fields.uint32(f[5])
        suspect.others = tuple(
            (fields.name(f[at]), _evidence(f[at + 1])) for at in range(6, len(f), 2)
        )
        is_redundant = not (suspect.evidence or suspect.age or suspect.others)
        if suspect.age > AGE_MS_MAX or is_redundant:
            raise DecodeError("field")
    return suspect


def _broadcast(f: list[Any]) -> Broadcast:
    return Broadcast(
        fields.name(f[1]),
        fields.incarnation(f[2]),
        fields.incarnation(f[3]),
        fields.data(f[4], PACKET_BYTES_MAX),
    )


def _announce(f: list[Any]) -> Announce:
    size = fields.uint32(f[4])
    if not 0 < size <= LAZY_PUSH_BYTES_MAX:
        raise DecodeError("field")
    return Announce(fields.name(f[1]), fields.incarnation(f[2]), fields.incarnation(f[3]), size)


def _bucket_sums(f: list[Any]) -> BucketSums:
    sums = fields.data(f[3], BUCKETS * SUM_BYTES)
    if len(sums) != BUCKETS * SUM_BYTES:
        raise DecodeError("field")
    return BucketSums(fields.uint32(f[1]), fields.name(f[2]), sums)


def _bucket_rows(f: list[Any]) -> BucketRows:
    return BucketRows(
        fields.uint32(f[1]), fields.name(f[2]), fields.uint64(f[3]), _items(f[4], ROW_BYTES)
    )


def _bucket_wants(f: list[Any]) -> BucketWants:
    return BucketWants(
        fields.uint32(f[1]), fields.name(f[2]), _items(f[3], ID_BYTES), _items(f[4], ID_BYTES)
    )


def _items(value: object, size: int) -> bytes:
    """Validate a byte string that is a concatenation of ``size``-byte items."""
    items = fields.data(value, PACKET_BYTES_MAX)
    if len(items) % size:
        raise DecodeError("field")
    return items


_DECODERS: Final[tuple[tuple[tuple[int, ...], Callable[[list[Any]], Message]], ...]] = (
    ((5, 6), _ping),
    ((8,), _indirect_ping),
    ((3, 4), _ack),
    ((2, 3), lambda f: Nack(fields.uint32(f[1]), _evidence(f[2], 1) if len(f) == 3 else 0)),
    ((7,), _cached_alive),
    ((4, *range(6, 5 + 2 * ACCUSERS_MAX, 2)), _suspect),
    ((4,), lambda f: Dead(fields.incarnation(f[1]), fields.name(f[2]), fields.name(f[3]))),
    ((5,), _broadcast),
    ((3,), lambda f: UserMessage(fields.name(f[1]), fields.data(f[2], PACKET_BYTES_MAX))),
    ((4,), lambda f: Leave(fields.uint32(f[1]), fields.incarnation(f[2]), fields.name(f[3]))),
    ((4,), lambda f: Conflict(fields.name(f[1]), fields.address(f[2]), fields.address(f[3]))),
    ((4,), _bucket_sums),
    ((5,), _bucket_rows),
    ((5,), _bucket_wants),
    ((3,), lambda f: ServiceNews(fields.uint8(f[1]), fields.data(f[2], PACKET_BYTES_MAX))),
    ((5,), _announce),
)
"""The allowed array lengths and the decoder of each message, indexed by wire code. A ``match``
statement would take four times as long to reach the last of ten cases.
"""


def _optional(address: Any) -> bytes | str | None:
    return None if address is None else pack_address(address)


def _pack_suspect(m: Suspect) -> bytes:
    short = (5, m.incarnation, m.name, m.accuser)
    if not (m.evidence or m.age or m.others):
        return dumps(short)
    others = [item for other in m.others for item in other]
    return dumps([*short, m.evidence, m.age, *others])


def _omit_if_empty(summary: bytes) -> tuple[bytes, ...]:
    """Return an optional trailing field as a tuple, which is empty if the field is empty."""
    return (summary,) if summary else ()


_ENCODERS: Final[dict[type, Callable[[Any], bytes]]] = {
    Ping: lambda m: (
        write_ping(m)
        or dumps(
            [0, m.sequence, m.target, m.source, _optional(m.reply_to), *_omit_if_empty(m.summary)]
        )
    ),
    IndirectPing: lambda m: dumps(
        [
            1,
            m.sequence,
            m.target,
            pack_address(m.address),
            m.source,
            m.budget,
            m.want_nack,
            _optional(m.reply_to),
        ]
    ),
    Ack: lambda m: write_ack(m) or dumps([2, m.sequence, m.payload, *_omit_if_empty(m.summary)]),
    Nack: lambda m: dumps([3, m.sequence, *((m.evidence,) if m.evidence else ())]),
    Alive: lambda m: dumps(
        [
            4,
            m.incarnation,
            m.name,
            pack_address(m.address),
            m.meta,
            m.versions,
            pack_voucher(m.vouched_by, m.life, m.features),
        ]
    ),
    Suspect: _pack_suspect,
    Dead: lambda m: dumps([6, m.incarnation, m.name, m.accuser]),
    Broadcast: lambda m: dumps([7, m.origin, m.epoch, m.counter, m.payload]),
    UserMessage: lambda m: dumps([8, m.sender, m.payload]),
    Leave: lambda m: dumps([9, m.sequence, m.incarnation, m.name]),
    Belongs: lambda m: dumps([30, m.cluster]),
    Announce: lambda m: dumps([15, m.origin, m.epoch, m.counter, m.size]),
    Conflict: lambda m: dumps([10, m.name, pack_address(m.holder), pack_address(m.other)]),
    BucketSums: lambda m: dumps([11, m.sequence, m.source, m.sums]),
    BucketRows: lambda m: dumps([12, m.sequence, m.source, m.buckets, m.rows]),
    BucketWants: lambda m: dumps([13, m.sequence, m.source, m.wanted, m.told]),
    ServiceNews: lambda m: write_update(m) or dumps([14, m.service, m.payload]),
}


def _packet_head(count: int) -> bytes:
    items = count + 1
    head = bytes((0x80 | items,)) if items < 24 else bytes((0x98, items))
    return head + dumps(WIRE_VERSION)


_PACKET_HEADS: Final = tuple(_packet_head(count) for count in range(PARTS_MAX + 1))
