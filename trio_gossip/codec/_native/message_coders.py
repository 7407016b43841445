"""The encoder and the decoder of each message in the native wire format.

A message is the CBOR array ``[code, field, ...]``. An encoder returns its bytes. A decoder gets the
array's items, of which :func:`decode_message` has checked the code and the number, and validates
each field.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from functools import lru_cache
from typing import Any, ClassVar, Final, Protocol

import attrs
from cbor2 import dumps

from trio_gossip._model.addresses import Address
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native import fields
from trio_gossip.codec._native.fast_path import write_ack, write_ping, write_update
from trio_gossip.codec._native.fields import pack_address, pack_voucher
from trio_gossip.codec._native.summary import (
    BUCKETS,
    ID_BYTES,
    ROW_BYTES,
    SUM_BYTES,
    ack_summary,
    ping_summary,
)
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

PACKET_BYTES_MAX: Final = 65507
"""Maximum payload of a UDP datagram over IPv4, in bytes. A larger packet is dropped."""

CLAIMS_KEPT: Final = 4096
"""Maximum number of decoded alive messages in the cache that all engines of a process share. The
least recently used message is evicted, and decoded again when needed.
"""


class _KnownMessage(Protocol):
    """A message whose class has a code. That is every message but ``Unknown``."""

    code: ClassVar[int]


@attrs.frozen
class MessageCoder:
    """The wire format of one type of message.

    Attributes:
        lengths: The numbers of items that the message's array may have, including the code.
    """

    kind: type[_KnownMessage]
    encode: Callable[[Any], bytes]
    decode: Callable[[list[Any]], Message]
    lengths: Container[int]


def decode_message(items: list[Any]) -> Message:
    """Validate the items of a message's array, and return the message.

    Raises:
        DecodeError: The message is malformed.
    """
    code: object = items[0]
    if type(code) is not int or not 0 <= code <= 255:
        raise DecodeError("shape")
    coder = _CODER_BY_CODE[code]
    if coder is None:
        # Skip an unsupported message type; the rest of the packet is still valid.
        return Unknown(code)
    if len(items) not in coder.lengths:
        raise DecodeError("shape")
    decode = coder.decode  # Calling an attribute as if it were a method is measurably slower.
    return decode(items)


def _encode_ping(ping: Ping) -> bytes:
    if encoded := write_ping(ping):  # a fast path, which gives the same bytes as the code below
        return encoded
    reply_to = _pack_optional_address(ping.reply_to)
    items: list[object] = [Ping.code, ping.sequence, ping.target, ping.source, reply_to]
    if ping.summary:
        items.append(ping.summary)
    return dumps(items)


def _decode_ping(items: list[Any]) -> Ping:
    has_summary = len(items) == 6
    if has_summary:
        _, sequence, target, source, reply_to, summary = items
    else:
        _, sequence, target, source, reply_to = items
        summary = b""
    return Ping(
        fields.uint32(sequence),
        fields.name(target),
        fields.name(source),
        fields.optional_address(reply_to),
        ping_summary(summary) if has_summary else summary,
    )


def _encode_indirect_ping(ping: IndirectPing) -> bytes:
    return dumps(
        [
            IndirectPing.code,
            ping.sequence,
            ping.target,
            pack_address(ping.address),
            ping.source,
            ping.budget,
            ping.want_nack,
            _pack_optional_address(ping.reply_to),
        ]
    )


def _decode_indirect_ping(items: list[Any]) -> IndirectPing:
    _, sequence, target, address, source, budget, want_nack, reply_to = items
    if fields.uint32(budget) > BUDGET_MS_MAX:
        raise DecodeError("field")
    return IndirectPing(
        fields.uint32(sequence),
        fields.name(target),
        fields.address(address),
        fields.name(source),
        budget,
        fields.flag(want_nack),
        fields.optional_address(reply_to),
    )


def _encode_ack(ack: Ack) -> bytes:
    if encoded := write_ack(ack):  # a fast path, which gives the same bytes as the code below
        return encoded
    items: list[object] = [Ack.code, ack.sequence, ack.payload]
    if ack.summary:
        items.append(ack.summary)
    return dumps(items)


def _decode_ack(items: list[Any]) -> Ack:
    if len(items) == 3:
        _, sequence, payload = items
        return Ack(fields.uint32(sequence), fields.data(payload, PACKET_BYTES_MAX))
    _, sequence, payload, summary = items
    return Ack(
        fields.uint32(sequence), fields.data(payload, PACKET_BYTES_MAX), ack_summary(summary)
    )


def _encode_nack(nack: Nack) -> bytes:
    items = [Nack.code, nack.sequence]
    if nack.evidence:
        items.append(nack.evidence)
    return dumps(items)


def _decode_nack(items: list[Any]) -> Nack:
    if len(items) == 2:
        _, sequence = items
        return Nack(fields.uint32(sequence))
    _, sequence, evidence = items
    return Nack(fields.uint32(sequence), _evidence(evidence, minimum=1))


def _encode_alive(alive: Alive) -> bytes:
    address = pack_address(alive.address)
    voucher = pack_voucher(alive.vouched_by, alive.life, alive.features)
    return dumps(
        [Alive.code, alive.incarnation, alive.name, address, alive.meta, alive.versions, voucher]
    )


def _decode_alive(items: list[Any]) -> Alive:
    try:
        return _cached_alive(*items)
    except TypeError as error:
        # An empty array passes the CBOR checks as an item, but is not hashable.
        raise DecodeError("field") from error


@lru_cache(maxsize=CLAIMS_KEPT, typed=True)
def _cached_alive(*items: object) -> Alive:
    """Decode an alive message, with a cache because gossip delivers most of them repeatedly.

    The results are shared, so they must not be modified. The cache is ``typed`` because ``True``
    equals 1 but is not a valid incarnation.
    """
    _, incarnation, name, address, meta, versions, voucher = items
    return Alive(
        fields.incarnation(incarnation),
        fields.name(name),
        fields.address(address),
        fields.meta(meta),
        fields.versions(versions),
        *fields.unpack_voucher(voucher),
    )


_SHORT_SUSPECT_ITEMS: Final = 4
"""Length of a suspect message that ends after its first accuser."""

_LONG_SUSPECT_ITEMS: Final = 6
"""Length of a suspect message with evidence and an age. Each further accuser adds two items: its
name and its evidence.
"""

_SUSPECT_LENGTHS: Final = (
    _SHORT_SUSPECT_ITEMS,
    *(_LONG_SUSPECT_ITEMS + 2 * others for others in range(ACCUSERS_MAX)),
)


def _encode_suspect(suspect: Suspect) -> bytes:
    items: list[object] = [Suspect.code, suspect.incarnation, suspect.name, suspect.accuser]
    is_short = not (suspect.evidence or suspect.age or suspect.others)
    if not is_short:
        items += (suspect.evidence, suspect.age)
        for accuser, evidence in suspect.others:
            items += (accuser, evidence)
    return dumps(items)


def _decode_suspect(items: list[Any]) -> Suspect:
    if len(items) == _SHORT_SUSPECT_ITEMS:
        _, incarnation, name, accuser = items
        return Suspect(fields.incarnation(incarnation), fields.name(name), fields.name(accuser))
    _, incarnation, name, accuser, evidence, age, *others = items
    suspect = Suspect(
        fields.incarnation(incarnation),
        fields.name(name),
        fields.name(accuser),
        _evidence(evidence),
        fields.uint32(age),
        _other_accusers(others),
    )
    is_redundant = not (suspect.evidence or suspect.age or suspect.others)
    if suspect.age > AGE_MS_MAX or is_redundant:
        raise DecodeError("field")
    return suspect


def _other_accusers(items: list[Any]) -> tuple[tuple[str, int], ...]:
    """Validate alternating names and evidence, and return them in pairs."""
    accusers: list[tuple[str, int]] = []
    for at in range(0, len(items), 2):
        name = fields.name(items[at])
        evidence = _evidence(items[at + 1])
        accusers.append((name, evidence))
    return tuple(accusers)


def _encode_dead(dead: Dead) -> bytes:
    return dumps([Dead.code, dead.incarnation, dead.name, dead.accuser])


def _decode_dead(items: list[Any]) -> Dead:
    _, incarnation, name, accuser = items
    return Dead(fields.incarnation(incarnation), fields.name(name), fields.name(accuser))


def _encode_broadcast(message: Broadcast) -> bytes:
    return dumps([Broadcast.code, message.origin, message.epoch, message.counter, message.payload])


def _decode_broadcast(items: list[Any]) -> Broadcast:
    _, origin, epoch, counter, payload = items
    return Broadcast(
        fields.name(origin),
        fields.incarnation(epoch),
        fields.incarnation(counter),
        fields.data(payload, PACKET_BYTES_MAX),
    )


def _encode_user_message(message: UserMessage) -> bytes:
    return dumps([UserMessage.code, message.sender, message.payload])


def _decode_user_message(items: list[Any]) -> UserMessage:
    _, sender, payload = items
    return UserMessage(fields.name(sender), fields.data(payload, PACKET_BYTES_MAX))


def _encode_leave(leave: Leave) -> bytes:
    return dumps([Leave.code, leave.sequence, leave.incarnation, leave.name])


def _decode_leave(items: list[Any]) -> Leave:
    _, sequence, incarnation, name = items
    return Leave(fields.uint32(sequence), fields.incarnation(incarnation), fields.name(name))


def _encode_conflict(conflict: Conflict) -> bytes:
    return dumps(
        [Conflict.code, conflict.name, pack_address(conflict.holder), pack_address(conflict.other)]
    )


def _decode_conflict(items: list[Any]) -> Conflict:
    _, name, holder, other = items
    return Conflict(fields.name(name), fields.address(holder), fields.address(other))


def _encode_bucket_sums(message: BucketSums) -> bytes:
    return dumps([BucketSums.code, message.sequence, message.source, message.sums])


def _decode_bucket_sums(items: list[Any]) -> BucketSums:
    _, sequence, source, sums = items
    sums = fields.data(sums, BUCKETS * SUM_BYTES)
    if len(sums) != BUCKETS * SUM_BYTES:
        raise DecodeError("field")
    return BucketSums(fields.uint32(sequence), fields.name(source), sums)


def _encode_bucket_rows(message: BucketRows) -> bytes:
    return dumps([BucketRows.code, message.sequence, message.source, message.buckets, message.rows])


def _decode_bucket_rows(items: list[Any]) -> BucketRows:
    _, sequence, source, buckets, rows = items
    return BucketRows(
        fields.uint32(sequence),
        fields.name(source),
        fields.uint64(buckets),
        _entries(rows, ROW_BYTES),
    )


def _encode_bucket_wants(message: BucketWants) -> bytes:
    return dumps([BucketWants.code, message.sequence, message.source, message.wanted, message.told])


def _decode_bucket_wants(items: list[Any]) -> BucketWants:
    _, sequence, source, wanted, told = items
    return BucketWants(
        fields.uint32(sequence),
        fields.name(source),
        _entries(wanted, ID_BYTES),
        _entries(told, ID_BYTES),
    )


def _encode_service_news(update: ServiceNews) -> bytes:
    return write_update(update) or dumps([ServiceNews.code, update.service, update.payload])


def _decode_service_news(items: list[Any]) -> ServiceNews:
    _, service, payload = items
    return ServiceNews(fields.uint8(service), fields.data(payload, PACKET_BYTES_MAX))


def _encode_announce(message: Announce) -> bytes:
    return dumps([Announce.code, message.origin, message.epoch, message.counter, message.size])


def _decode_announce(items: list[Any]) -> Announce:
    _, origin, epoch, counter, size = items
    if not 0 < fields.uint32(size) <= LAZY_PUSH_BYTES_MAX:
        raise DecodeError("field")
    return Announce(
        fields.name(origin), fields.incarnation(epoch), fields.incarnation(counter), size
    )


def _encode_belongs(message: Belongs) -> bytes:
    return dumps([Belongs.code, message.cluster])


def _decode_belongs(items: list[Any]) -> Belongs | Unknown:
    if len(items) != 2:
        # Any other form is skipped like an unsupported message, and leaves its packet valid.
        return Unknown(Belongs.code)
    _, cluster = items
    return Belongs(fields.data(cluster, 4))


def _pack_optional_address(address: Address | None) -> bytes | str | None:
    return None if address is None else pack_address(address)


def _evidence(value: object, minimum: int = 0) -> int:
    number = fields.uint8(value)
    if not minimum <= number <= EVIDENCE_MAX:
        raise DecodeError("field")
    return number


def _entries(value: object, size: int) -> bytes:
    """Validate a byte string that is a concatenation of ``size``-byte entries."""
    entries = fields.data(value, PACKET_BYTES_MAX)
    if len(entries) % size:
        raise DecodeError("field")
    return entries


_ANY_LENGTH: Final = range(1, 24)
"""All lengths of an array that the CBOR decoder accepts."""

_CODERS: Final = (
    MessageCoder(Ping, _encode_ping, _decode_ping, lengths=(5, 6)),
    MessageCoder(IndirectPing, _encode_indirect_ping, _decode_indirect_ping, lengths=(8,)),
    MessageCoder(Ack, _encode_ack, _decode_ack, lengths=(3, 4)),
    MessageCoder(Nack, _encode_nack, _decode_nack, lengths=(2, 3)),
    MessageCoder(Alive, _encode_alive, _decode_alive, lengths=(7,)),
    MessageCoder(Suspect, _encode_suspect, _decode_suspect, lengths=_SUSPECT_LENGTHS),
    MessageCoder(Dead, _encode_dead, _decode_dead, lengths=(4,)),
    MessageCoder(Broadcast, _encode_broadcast, _decode_broadcast, lengths=(5,)),
    MessageCoder(UserMessage, _encode_user_message, _decode_user_message, lengths=(3,)),
    MessageCoder(Leave, _encode_leave, _decode_leave, lengths=(4,)),
    MessageCoder(Conflict, _encode_conflict, _decode_conflict, lengths=(4,)),
    MessageCoder(BucketSums, _encode_bucket_sums, _decode_bucket_sums, lengths=(4,)),
    MessageCoder(BucketRows, _encode_bucket_rows, _decode_bucket_rows, lengths=(5,)),
    MessageCoder(BucketWants, _encode_bucket_wants, _decode_bucket_wants, lengths=(5,)),
    MessageCoder(ServiceNews, _encode_service_news, _decode_service_news, lengths=(3,)),
    MessageCoder(Announce, _encode_announce, _decode_announce, lengths=(5,)),
    MessageCoder(Belongs, _encode_belongs, _decode_belongs, lengths=_ANY_LENGTH),
)


def _index_by_code() -> tuple[MessageCoder | None, ...]:
    coders = {coder.kind.code: coder for coder in _CODERS}
    return tuple(coders.get(code) for code in range(256))


_CODER_BY_CODE: Final = _index_by_code()
"""The coder for each possible wire code, or None if the code is unsupported. A tuple is faster than
a dictionary, and a ``match`` statement would take four times as long to reach the tenth case.
"""

MESSAGE_ENCODERS: Final[dict[type, Callable[[Any], bytes]]] = {
    coder.kind: coder.encode for coder in _CODERS
}
"""The encoder of each message, by class."""
