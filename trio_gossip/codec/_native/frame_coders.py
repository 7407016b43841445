"""The encoder and the decoder of each stream frame in the native wire format.

A frame's body is the CBOR array ``[version, code, field, ...]``. An encoder returns the fields. A
decoder gets the fields, whose number :func:`decode_frame` has checked, and validates each.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

import attrs

from trio_gossip._model.members import EXCHANGE_MODES, NAME_BYTES_MAX
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native import fields
from trio_gossip.codec._native.cbor import load_arrays_untrusted, load_short_array
from trio_gossip.codec._native.fields import pack_address
from trio_gossip.codec._native.version import WIRE_VERSION
from trio_gossip.codec.messages import (
    Answer,
    Ask,
    AwaitPlace,
    Frame,
    LineHeld,
    LineOpen,
    LineReleased,
    MessageAck,
    MessageChunk,
    MessageOpen,
    Piece,
    Record,
    Refusal,
    ServiceAnswer,
    ServiceRequest,
    StreamAck,
    StreamPing,
    SyncEnd,
    SyncMembers,
    SyncOpen,
    Withdraw,
)

FRAME_BYTES_MAX: Final = 512 * 1024
"""Maximum size of a frame in bytes, which bounds what an unauthenticated peer can make a stream
buffer. A larger frame is rejected by its length prefix. Decoded CBOR can take a hundred times its
encoded size, so frames are decoded as flat arrays and each field has its own limit.
"""

RECORDS_MAX: Final = 256
"""Maximum number of member records in a frame. A frame with more records is rejected."""

REFUSAL_TEXT_MAX: Final = 200
"""Maximum number of characters in a refusal's explanation. Longer text is truncated by the sender,
and rejected by the receiver.
"""

LIVES_BYTES_MAX: Final = 256 * 1024
"""Maximum number of bytes of ``life`` values at the end of a membership table. The values of
further members are not sent.
"""

SERVICE_BYTES_MAX: Final = 256 * 1024
"""Maximum payload of a service request or response, in bytes. A service that sends more gets an
error, and an incoming frame with more is rejected.
"""

_MEMBERS_HEAD: Final = bytes((0x83, WIRE_VERSION, SyncMembers.code))
"""First bytes of a ``SyncMembers`` frame, the only frame that contains nested arrays."""


@attrs.frozen
class FrameCoder:
    """The wire format of one type of frame.

    Attributes:
        field_count: The number of items after the version and the code.
    """

    kind: type[Frame]
    encode: Callable[[Any], list[Any]]
    decode: Callable[[list[Any]], Frame]
    field_count: int


def decode_frame(data: bytes) -> Frame:
    """Decode and validate the body of a frame.

    Raises:
        DecodeError: The frame is malformed, or has an unknown version or code.
    """
    if data[:3] == _MEMBERS_HEAD:
        # Only this frame has nested arrays, which the decoders below do not accept.
        return _decode_sync_members(data)
    items = load_short_array(data, 0) or load_arrays_untrusted(data, 0, 1)[0]
    if len(items) < 2:
        raise DecodeError("shape")
    version = items[0]
    code = items[1]
    # The exact type is tested here and below, because ``True`` and ``1.0`` are equal to 1.
    if type(version) is not int:
        raise DecodeError("shape")
    if version != WIRE_VERSION:
        raise DecodeError("version")
    if type(code) is not int or code not in FRAME_CODERS:
        raise DecodeError("unknown_frame")
    coder = FRAME_CODERS[code]
    if len(items) != coder.field_count + 2:
        raise DecodeError("shape")
    decode = coder.decode  # Calling an attribute as if it were a method is measurably slower.
    return decode(items[2:])


def _encode_sync_open(frame: SyncOpen) -> list[Any]:
    purpose = frame.mode or frame.joining
    return [frame.source, pack_address(frame.address), purpose]


def _decode_sync_open(items: list[Any]) -> SyncOpen:
    source, address, purpose = items
    return SyncOpen(fields.name(source), fields.address(address), *_purpose(purpose))


def _purpose(item: object) -> tuple[bool, int]:
    """Decode the purpose of a push/pull into ``(joining, mode)``.

    A boolean means mode 0 and says whether the initiator is joining. An integer is another mode.
    """
    if type(item) is bool:
        return item, 0
    if type(item) is not int or not 1 <= item < len(EXCHANGE_MODES):
        raise DecodeError("field")
    return False, item


def _encode_sync_members(frame: SyncMembers) -> list[Any]:
    records = [_encode_record(record) for record in frame.records]
    return [records]


def _decode_sync_members(data: bytes) -> SyncMembers:
    """Decode the records of a table chunk one at a time, so that only short, flat arrays are
    built.
    """
    head = data[3:4]
    start = 4
    if b"\x80" <= head <= b"\x97":
        count = head[0] - 0x80
    elif head in (b"\x98", b"\x99"):
        start = 5 if head == b"\x98" else 6
        count = int.from_bytes(data[4:start], "big")
    else:
        raise DecodeError("field" if head else "cbor")
    if count > RECORDS_MAX:
        raise DecodeError("field")
    records = [_decode_record(items) for items in load_arrays_untrusted(data, start, count)]
    return SyncMembers(records)


def _reject_long_head(_: list[Any]) -> Frame:
    """Reject a ``SyncMembers`` frame whose head is not in the shortest encoding."""
    raise DecodeError("field")


def _encode_record(record: Record) -> list[Any]:
    return [
        record.name,
        pack_address(record.address),
        record.meta,
        record.versions,
        record.incarnation,
        record.state,
    ]


def _decode_record(items: list[Any]) -> Record:
    if len(items) != 6:
        raise DecodeError("field")
    name, address, meta, versions, incarnation, state = items
    if type(state) is not int or not 0 <= state <= 3:
        raise DecodeError("field")
    return Record(
        fields.name(name),
        fields.address(address),
        fields.meta(meta),
        fields.versions(versions),
        fields.incarnation(incarnation),
        state,
    )


def _encode_sync_end(frame: SyncEnd) -> list[Any]:
    return [frame.count, frame.lives + frame.cluster]


def _decode_sync_end(items: list[Any]) -> SyncEnd:
    count, lives_and_cluster = items
    count = fields.uint32(count)
    lives, cluster = _split_lives(fields.data(lives_and_cluster, LIVES_BYTES_MAX + 4))
    return SyncEnd(count, lives, cluster)


def _split_lives(data: bytes) -> tuple[bytes, bytes]:
    """Split the last field of ``SyncEnd`` into the ``life`` values and the trailing cluster id.

    A peer that does not support cluster names reads eight bytes at a time, and ignores the four
    that remain.
    """
    if len(data) % 8 == 4:
        return data[:-4], data[-4:]
    return fields.data(data, LIVES_BYTES_MAX), b""


def _encode_refusal(frame: Refusal) -> list[Any]:
    return [frame.reason, frame.text]


def _decode_refusal(items: list[Any]) -> Refusal:
    reason, text = items
    return Refusal(fields.uint32(reason), fields.text(text, REFUSAL_TEXT_MAX))


def _encode_stream_ping(frame: StreamPing) -> list[Any]:
    cluster = frame.cluster if any(frame.cluster) else b""
    return [frame.sequence, frame.target, _pack_source(frame.source, cluster)]


def _decode_stream_ping(items: list[Any]) -> StreamPing:
    sequence, target, source_and_cluster = items
    sequence = fields.uint32(sequence)
    target = fields.name(target)
    source, cluster = _split_source(fields.name(source_and_cluster))
    return StreamPing(sequence, target, source, cluster)


def _encode_stream_ack(frame: StreamAck) -> list[Any]:
    return [frame.sequence]


def _decode_stream_ack(items: list[Any]) -> StreamAck:
    [sequence] = items
    return StreamAck(fields.uint32(sequence))


def _encode_message_open(frame: MessageOpen) -> list[Any]:
    return [frame.sender, frame.target, frame.size]


def _decode_message_open(items: list[Any]) -> MessageOpen:
    sender, target, size = items
    return MessageOpen(fields.name(sender), fields.name(target), fields.uint32(size))


def _encode_message_chunk(frame: MessageChunk) -> list[Any]:
    return [frame.data]


def _decode_message_chunk(items: list[Any]) -> MessageChunk:
    [data] = items
    return MessageChunk(fields.data(data, FRAME_BYTES_MAX))


def _encode_service_request(frame: ServiceRequest) -> list[Any]:
    return [_pack_source(frame.source, frame.cluster), frame.target, frame.service, frame.payload]


def _decode_service_request(items: list[Any]) -> ServiceRequest:
    source_and_cluster, target, service, payload = items
    source, cluster = _split_source(fields.name(source_and_cluster))
    payload = fields.data(payload, SERVICE_BYTES_MAX)
    return ServiceRequest(source, fields.name(target), fields.uint8(service), payload, cluster)


def _encode_service_answer(frame: ServiceAnswer) -> list[Any]:
    return [frame.payload]


def _decode_service_answer(items: list[Any]) -> ServiceAnswer:
    [payload] = items
    return ServiceAnswer(fields.data(payload, SERVICE_BYTES_MAX))


def _encode_line_open(frame: LineOpen) -> list[Any]:
    return [frame.source, frame.target]


def _decode_line_open(items: list[Any]) -> LineOpen:
    source, target = items
    return LineOpen(fields.name(source), fields.name(target))


def _encode_ask(frame: Ask) -> list[Any]:
    return [frame.number, frame.name, frame.payload, frame.more]


def _decode_ask(items: list[Any]) -> Ask:
    number, name, payload, more = items
    return Ask(
        fields.uint64(number),
        fields.name(name),
        fields.data(payload, SERVICE_BYTES_MAX),
        fields.uint32(more),
    )


def _encode_answer(frame: Answer) -> list[Any]:
    return [frame.number, frame.outcome, frame.payload, frame.more]


def _decode_answer(items: list[Any]) -> Answer:
    number, outcome, payload, more = items
    return Answer(
        fields.uint64(number),
        fields.uint8(outcome),
        fields.data(payload, SERVICE_BYTES_MAX),
        fields.uint32(more),
    )


def _encode_withdraw(frame: Withdraw) -> list[Any]:
    return [frame.number]


def _decode_withdraw(items: list[Any]) -> Withdraw:
    [number] = items
    return Withdraw(fields.uint64(number))


def _encode_piece(frame: Piece) -> list[Any]:
    return [frame.number, frame.data]


def _decode_piece(items: list[Any]) -> Piece:
    number, data = items
    return Piece(fields.uint64(number), fields.data(data, SERVICE_BYTES_MAX))


def _encode_await_place(frame: AwaitPlace) -> list[Any]:
    return [frame.number, frame.name, frame.size]


def _decode_await_place(items: list[Any]) -> AwaitPlace:
    number, name, size = items
    return AwaitPlace(fields.uint64(number), fields.name(name), fields.uint32(size))


_CLUSTER: Final = re.compile(r"~cluster=([0-9a-f]{8})\Z").search


def _pack_source(source: str, cluster: bytes) -> str:
    """Append a cluster id to the sender's name, if there is one and it fits."""
    both = f"{source}~cluster={cluster.hex()}"
    return both if cluster and len(both.encode()) <= NAME_BYTES_MAX else source


def _split_source(text: str) -> tuple[str, bytes]:
    found = _CLUSTER(text)
    return (text, b"") if found is None else (text[: found.start()], bytes.fromhex(found[1]))


def _without_fields(kind: type[MessageAck | LineHeld | LineReleased]) -> FrameCoder:
    return FrameCoder(kind, encode=lambda _: [], decode=lambda _: kind(), field_count=0)


_CODERS: Final = (
    FrameCoder(SyncOpen, _encode_sync_open, _decode_sync_open, field_count=3),
    # decode_frame() recognizes a valid SyncMembers by its head, before it consults this table.
    FrameCoder(SyncMembers, _encode_sync_members, _reject_long_head, field_count=1),
    FrameCoder(SyncEnd, _encode_sync_end, _decode_sync_end, field_count=2),
    FrameCoder(Refusal, _encode_refusal, _decode_refusal, field_count=2),
    FrameCoder(StreamPing, _encode_stream_ping, _decode_stream_ping, field_count=3),
    FrameCoder(StreamAck, _encode_stream_ack, _decode_stream_ack, field_count=1),
    FrameCoder(MessageOpen, _encode_message_open, _decode_message_open, field_count=3),
    FrameCoder(MessageChunk, _encode_message_chunk, _decode_message_chunk, field_count=1),
    _without_fields(MessageAck),
    FrameCoder(ServiceRequest, _encode_service_request, _decode_service_request, field_count=4),
    FrameCoder(ServiceAnswer, _encode_service_answer, _decode_service_answer, field_count=1),
    FrameCoder(LineOpen, _encode_line_open, _decode_line_open, field_count=2),
    _without_fields(LineHeld),
    _without_fields(LineReleased),
    FrameCoder(Ask, _encode_ask, _decode_ask, field_count=4),
    FrameCoder(Answer, _encode_answer, _decode_answer, field_count=4),
    FrameCoder(Withdraw, _encode_withdraw, _decode_withdraw, field_count=1),
    FrameCoder(Piece, _encode_piece, _decode_piece, field_count=2),
    FrameCoder(AwaitPlace, _encode_await_place, _decode_await_place, field_count=3),
)

FRAME_CODERS: Final = {coder.kind.code: coder for coder in _CODERS}
"""The coder of each frame, by wire code."""

FRAME_ENCODERS: Final = {coder.kind.code: coder.encode for coder in _CODERS}
"""The encoder of each frame, by wire code."""
