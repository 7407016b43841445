"""Serf's push/pull state: Lamport clocks, the time of each member's intent, and recent events.

The state follows the membership table in an exchange. It is decoded incrementally, so that it can
be merged over several turns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final, TypeAlias, TypeVar

import attrs

from trio_gossip._util.messagepack import OutOfData, UnpackException, unpacker
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.codec._memberlist.fields import RawMap
from trio_gossip.services._serf.wire import (
    STATE,
    Intent,
    UserEvent,
    event_of,
    intent_of,
    time_of,
    write_map,
)

CHUNK_BYTES: Final = 64 * 1024
"""Bytes of a state that are fed to the decoder at a time. A single value may be at most twice this
size.
"""

EVENTS_MAX: Final = 1024
"""Maximum number of events with the same Lamport time in a peer's state. A state with more is
malformed.
"""

MEMBERS, EVENTS, QUERIES = "LTime", "EventLTime", "QueryLTime"
CLOCKS: Final = (MEMBERS, EVENTS, QUERIES)
"""The clocks' field names on the wire."""

_CLOCKS: Final[dict[object, str]] = {name.encode(): name for name in CLOCKS}

Value = TypeVar("Value")


@attrs.frozen
class ClockTime:
    """The time of one of a peer's ``CLOCKS``, which the peer's next message will carry."""

    clock: str
    time: int


StateItem: TypeAlias = Intent | UserEvent | ClockTime | None
"""One item of a peer's state. None stands for an item that was read but needs no action."""


def write_state(
    times: Mapping[str, int],
    statuses: Mapping[str, int],
    left: list[str],
    events: list[dict[str, object]],
) -> bytes:
    """Encode the clocks, each member's intent time, the members that left, and recent events."""
    return write_map(STATE, **times, Events=events, LeftMembers=left, StatusLTimes=statuses)


def read_state_untrusted(data: bytes) -> Iterator[StateItem]:
    """Decode a peer's state lazily, and yield its items as messages.

    Every status is yielded as a join intent, because the membership table already shows which
    members have left.

    Raises:
        DecodeError: The remainder of the state is malformed.
    """
    reader = _StateReader(data)
    try:
        for _ in range(reader.read_value(reader.unpacker.read_map_header)):
            name = reader.read_value(reader.unpacker.unpack)
            clock = _CLOCKS.get(name) if type(name) is bytes else fields.reject()
            if clock is not None:
                yield ClockTime(
                    clock, time_of({b"LTime": reader.read_value(reader.unpacker.unpack)})
                )
            elif name == b"StatusLTimes":
                for _ in range(reader.count(reader.unpacker.read_map_header)):
                    member = reader.read_value(reader.unpacker.unpack)
                    time = reader.read_value(reader.unpacker.unpack)
                    yield intent_of({b"Node": member, b"LTime": time})
            elif name == b"Events":
                for _ in range(reader.count(reader.unpacker.read_array_header)):
                    yield from _events(reader)
            elif name == b"LeftMembers":  # skipped: the membership table has this information
                for _ in range(reader.count(reader.unpacker.read_array_header)):
                    reader.read_value(reader.unpacker.unpack)
                    yield None
            else:
                reader.read_value(reader.unpacker.skip)
    except (ValueError, UnpackException) as error:
        if isinstance(error, DecodeError):
            raise
        raise DecodeError("msgpack") from None


def _events(reader: _StateReader) -> Iterator[UserEvent | None]:
    """Yield the events of one Lamport time, or a single None if there are no events."""
    events: list[object] = []
    found: RawMap = {}
    for _ in range(reader.count(reader.unpacker.read_map_header)):
        name = reader.read_value(reader.unpacker.unpack)
        if name == b"Events":
            count = reader.count(reader.unpacker.read_array_header)
            if count > EVENTS_MAX:
                fields.reject()
            events = [reader.read_value(reader.unpacker.unpack) for _ in range(count)]
        elif name == b"LTime":
            found[b"LTime"] = reader.read_value(reader.unpacker.unpack)
        else:
            reader.read_value(reader.unpacker.skip)
    if not events:
        yield None
    for event in events:
        yield event_of({**fields.as_map(event), **found})


class _StateReader:
    """A MessagePack reader that feeds its unpacker one chunk at a time."""

    def __init__(self, data: bytes) -> None:
        self.unpacker = unpacker(2 * CHUNK_BYTES)
        if data[:1] != bytes((STATE,)):
            raise DecodeError("type")
        self._data = data
        self._at = 1

    def read_value(self, read: Callable[[], Value]) -> Value:
        """Return the result of ``read``, feeding the unpacker more chunks as needed."""
        while True:
            try:
                return read()
            except OutOfData:
                chunk = self._data[self._at : self._at + CHUNK_BYTES]
                self._at += len(chunk)
                if not chunk:
                    raise DecodeError("size") from None
                self.unpacker.feed(chunk)

    def count(self, read: Callable[[], int]) -> int:
        """Read an array or map header, and return its length. Nil counts as empty."""
        try:
            return self.read_value(read)
        except DecodeError:
            raise
        except ValueError:
            return 0 if self.read_value(self.unpacker.unpack) is None else fields.reject()
