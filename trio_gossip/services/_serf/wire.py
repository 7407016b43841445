"""Serf's messages: a byte for their type, and a map."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias, cast

import attrs

from trio_gossip._util.messagepack import OutOfData, UnpackException, read, unpacker, write
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.codec._memberlist.fields import RawMap

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address

(LEAVE, JOIN, STATE, EVENT, QUERY, RESPONSE, CONFLICT, KEY_REQUEST, KEY_RESPONSE, RELAY) = range(10)

MESSAGE_BYTES_MAX: Final = 9 * 1024
"""Longest message that is read, and the longest that Serf writes, whatever it is told."""

TIME_MAX: Final = 2**63 - 1
"""Highest time of a clock."""

TEXT_BYTES_MAX: Final = 1024
"""Longest name of an event or a question that is read."""

FILTERS_MAX: Final = 16
"""Most filters of a question. One with more is dropped: few bytes could promise long arrays."""

QUERY_BYTES_MAX: Final = 1024
"""Longest question and answer that may be sent, all told."""

EVENT_BYTES_MAX: Final = 512
"""Longest event that may be sent, all told."""

TIMEOUT_MAX: Final = 3600.0
"""Most seconds for which a question of another member is answered."""

ACK, NO_BROADCAST = 1, 2
"""Flags: of a question that wants a receipt, and of the receipt; of one that is not passed on."""


@attrs.frozen
class Intent:
    """A member joins, or leaves. With ``prune`` all are to forget it."""

    time: int
    member: str
    leaves: bool
    prune: bool = False


@attrs.frozen
class UserEvent:
    """Something that a program tells all members."""

    time: int
    name: str
    payload: bytes
    coalesces: bool = False


@attrs.frozen
class Query:
    """A question to all members that fit its filters.

    Attributes:
        address: where its answers are awaited.
        relays: by how many other members an answer is to come as well.
        timeout: seconds in which it has to come.
    """

    time: int
    number: int
    address: Address
    source: str
    filters: tuple[bytes, ...]
    flags: int
    relays: int
    timeout: float
    name: str
    payload: bytes = attrs.field(repr=False)


@attrs.frozen
class Response:
    """The answer of a member to a question, or its receipt."""

    time: int
    number: int
    member: str
    is_ack: bool
    payload: bytes = attrs.field(repr=False)


@attrs.frozen
class Relayed:
    """Something for the member at ``address``, to be passed on."""

    address: Address
    message: bytes


Message: TypeAlias = Intent | UserEvent | Query | Response | Relayed


def read_untrusted(data: bytes) -> Message:
    """The message in ``data``.

    Raises:
        DecodeError: it is none.
    """
    if not data or len(data) > MESSAGE_BYTES_MAX:
        raise DecodeError("size")
    if data[0] == RELAY:
        return _read_relayed(data)
    reader = _READERS.get(data[0])
    if reader is None:
        raise DecodeError("type")
    return reader(read_map(data[1:]))


def read_map(data: bytes) -> RawMap:
    """A map with bytes for texts.

    Raises:
        DecodeError: it is none.
    """
    try:
        return fields.as_map(read(data, raw=True, arrays=FILTERS_MAX))
    except DecodeError:
        raise
    except ValueError:
        raise DecodeError("msgpack") from None


def write_map(kind: int, **values: object) -> bytes:
    """A message."""
    return bytes((kind,)) + write(values)


def write_intent(intent: Intent) -> bytes:
    """A member joins, or leaves; ``prune`` is never written."""
    if intent.leaves:
        return write_map(LEAVE, LTime=intent.time, Node=intent.member, Prune=False)
    return write_map(JOIN, LTime=intent.time, Node=intent.member)


def write_event(event: UserEvent) -> bytes:
    """Something for all members."""
    return write_map(
        EVENT, CC=event.coalesces, LTime=event.time, Name=event.name, Payload=event.payload
    )


def write_query(query: Query) -> bytes:
    """A question."""
    return write_map(
        QUERY,
        Addr=fields.pack_host(query.address),
        Filters=query.filters,
        Flags=query.flags,
        ID=query.number,
        LTime=query.time,
        Name=query.name,
        Payload=query.payload,
        Port=query.address.port,
        RelayFactor=query.relays,
        SourceNode=query.source,
        Timeout=int(query.timeout * 1e9),
    )


def write_response(response: Response) -> bytes:
    """An answer, or a receipt."""
    return write_map(
        RESPONSE,
        Flags=ACK if response.is_ack else 0,
        From=response.member,
        ID=response.number,
        LTime=response.time,
        Payload=response.payload,
    )


def write_relayed(address: Address, name: str, message: bytes) -> bytes:
    """A message for another member, to be passed on by the receiver."""
    target = {"IP": fields.pack_host(address), "Port": address.port, "Zone": ""}
    return write_map(RELAY, DestAddr=target, DestName=name) + message


def time_of(found: RawMap) -> int:
    """The time of a clock."""
    return fields.number(found, b"LTime", TIME_MAX)


def intent_of(found: RawMap, *, leaves: bool = False) -> Intent:
    """A member joins, or leaves."""
    prune = found.get(b"Prune") is True
    return Intent(time_of(found), fields.member(found, b"Node"), leaves, prune)


def event_of(found: RawMap) -> UserEvent:
    """Something for all members."""
    name = fields.text(found, b"Name", TEXT_BYTES_MAX)
    payload = fields.data(found, b"Payload")
    return UserEvent(time_of(found), name, payload, found.get(b"CC") is True)


def _query_of(found: RawMap) -> Query:
    filters = cast("list[object]", found.get(b"Filters") or [])
    if type(filters) is not list or not all(type(each) is bytes for each in filters):
        fields.reject()
    return Query(
        time_of(found),
        fields.number(found, b"ID"),
        fields.address(found, b"Addr", b"Port"),
        fields.text(found, b"SourceNode"),
        cast("tuple[bytes, ...]", tuple(filters)),
        fields.number(found, b"Flags"),
        fields.number(found, b"RelayFactor", 255),
        min(fields.number(found, b"Timeout", TIME_MAX) / 1e9, TIMEOUT_MAX),
        fields.text(found, b"Name", TEXT_BYTES_MAX),
        fields.data(found, b"Payload"),
    )


def _response_of(found: RawMap) -> Response:
    return Response(
        time_of(found),
        fields.number(found, b"ID"),
        fields.member(found, b"From"),
        bool(fields.number(found, b"Flags") & ACK),
        fields.data(found, b"Payload"),
    )


def _read_relayed(data: bytes) -> Relayed:
    """A map, and the message right behind it."""
    reader = unpacker(MESSAGE_BYTES_MAX)
    reader.feed(data[1:])
    try:
        found = fields.as_map(reader.unpack())
    except (ValueError, OutOfData, UnpackException):
        raise DecodeError("msgpack") from None
    target = fields.as_map(found.get(b"DestAddr"))
    return Relayed(fields.address(target, b"IP", b"Port"), data[1 + reader.tell() :])


_READERS: Final[dict[int, Callable[[RawMap], Message]]] = {
    LEAVE: partial(intent_of, leaves=True),
    JOIN: intent_of,
    EVENT: event_of,
    QUERY: _query_of,
    RESPONSE: _response_of,
}
