"""Serf's wire format: each message is a type byte followed by a MessagePack map."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias, cast

import attrs

from trio_gossip._util.messagepack import OutOfData, UnpackException, read, unpacker, write_map
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.codec._memberlist.fields import RawMap

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address

# The type bytes, in the order in which Serf numbers them.
(LEAVE, JOIN, STATE, EVENT, QUERY, RESPONSE, CONFLICT, KEY_REQUEST, KEY_RESPONSE, RELAY) = range(10)

MESSAGE_BYTES_MAX: Final = 9 * 1024
"""Maximum size in bytes of a received Serf message. Serf sends nothing larger, however it is
configured.
"""

TIME_MAX: Final = 2**63 - 1
"""Highest valid Lamport time."""

TEXT_BYTES_MAX: Final = 1024
"""Maximum size in bytes of a received event name, query name or tag pattern."""

FILTERS_MAX: Final = 16
"""Maximum number of filters in a query. A query with more is dropped, because a few bytes could
otherwise declare a huge array.
"""

QUERY_BYTES_MAX: Final = 1024
"""Maximum encoded size in bytes of an outgoing query or response."""

EVENT_BYTES_MAX: Final = 512
"""Maximum encoded size in bytes of an outgoing user event."""

TIMEOUT_MAX: Final = 3600.0
"""Maximum seconds for which another member's query can be answered."""

ACK: Final = 1
"""The flag of a query that requests an ack, and of the ack itself."""

NO_BROADCAST: Final = 2
"""The flag of a query that is not gossiped further."""


@attrs.frozen
class Intent:
    """A member's intent to join or leave. ``prune`` asks all members to forget that member."""

    time: int
    member: str
    leaves: bool
    prune: bool = False


@attrs.frozen
class UserEvent:
    """An application's broadcast to all members."""

    time: int
    name: str
    payload: bytes
    coalesces: bool = False


@attrs.frozen
class Query:
    """A request to all members that match its filters.

    Attributes:
        address: The address to which responses are sent.
        relays: The number of other members that should relay a copy of each response.
        timeout: The seconds within which a response has to arrive.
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
    """A member's response to a query, or its acknowledgement of the query."""

    time: int
    number: int
    member: str
    is_ack: bool
    payload: bytes = attrs.field(repr=False)


@attrs.frozen
class Relayed:
    """A message that the receiver should forward to the member at ``address``."""

    address: Address
    message: bytes


Message: TypeAlias = Intent | UserEvent | Query | Response | Relayed


def read_untrusted(data: bytes) -> Message:
    """Decode a Serf message.

    Raises:
        DecodeError: The message is malformed, too long or of an unknown type.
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
    """Decode a MessagePack map, leaving its strings as bytes.

    Raises:
        DecodeError: The data is not a valid map.
    """
    try:
        value = read(data, raw=True, arrays=FILTERS_MAX)
    except ValueError:
        raise DecodeError("msgpack") from None
    return fields.as_map(value)


def write_intent(intent: Intent) -> bytes:
    """Encode a join or leave intent. ``prune`` is never sent."""
    if intent.leaves:
        return write_map(LEAVE, LTime=intent.time, Node=intent.member, Prune=False)
    return write_map(JOIN, LTime=intent.time, Node=intent.member)


def write_event(event: UserEvent) -> bytes:
    return write_map(
        EVENT, CC=event.coalesces, LTime=event.time, Name=event.name, Payload=event.payload
    )


def write_query(query: Query) -> bytes:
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
    """Encode a response or an ack."""
    return write_map(
        RESPONSE,
        Flags=ACK if response.is_ack else 0,
        From=response.member,
        ID=response.number,
        LTime=response.time,
        Payload=response.payload,
    )


def write_relayed(address: Address, name: str, message: bytes) -> bytes:
    """Wrap a message so that its receiver forwards it to another member."""
    target = {"IP": fields.pack_host(address), "Port": address.port, "Zone": ""}
    return write_map(RELAY, DestAddr=target, DestName=name) + message


def time_of(found: RawMap) -> int:
    return fields.number(found, b"LTime", TIME_MAX)


def intent_of(found: RawMap, *, leaves: bool = False) -> Intent:
    prune = found.get(b"Prune") is True
    return Intent(time_of(found), fields.member(found, b"Node"), leaves, prune)


def event_of(found: RawMap) -> UserEvent:
    name = fields.text(found, b"Name", TEXT_BYTES_MAX)
    payload = fields.data(found, b"Payload")
    return UserEvent(time_of(found), name, payload, found.get(b"CC") is True)


def _query_of(found: RawMap) -> Query:
    filters = cast("list[object]", found.get(b"Filters") or [])
    if type(filters) is not list or not all(type(item) is bytes for item in filters):
        fields.reject()
    return Query(
        time=time_of(found),
        number=fields.number(found, b"ID"),
        address=fields.address(found, b"Addr", b"Port"),
        source=fields.text(found, b"SourceNode"),
        filters=cast("tuple[bytes, ...]", tuple(filters)),
        flags=fields.number(found, b"Flags"),
        relays=fields.number(found, b"RelayFactor", 255),
        timeout=min(fields.number(found, b"Timeout", TIME_MAX) / 1e9, TIMEOUT_MAX),  # nanoseconds
        name=fields.text(found, b"Name", TEXT_BYTES_MAX),
        payload=fields.data(found, b"Payload"),
    )


def _response_of(found: RawMap) -> Response:
    return Response(
        time=time_of(found),
        number=fields.number(found, b"ID"),
        member=fields.member(found, b"From"),
        is_ack=bool(fields.number(found, b"Flags") & ACK),
        payload=fields.data(found, b"Payload"),
    )


def _read_relayed(data: bytes) -> Relayed:
    """Decode a relay header, which is a map that is directly followed by the relayed message."""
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
