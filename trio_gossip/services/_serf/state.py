"""Serf's push/pull state: Lamport clocks, the time of each member's intent, and recent events.

The state follows the membership table in an exchange. It is decoded incrementally, so that it can
be merged over several turns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final, TypeAlias, TypeVar

import attrs

from trio_gossip._util.messagepack import OutOfData, UnpackException, unpacker, write_map
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.codec._memberlist.fields import RawMap
from trio_gossip.services._serf.wire import STATE, Intent, UserEvent, event_of, intent_of, time_of

CHUNK_BYTES: Final = 64 * 1024
"""Bytes of a state that are fed to the decoder at a time. A single value may be at most twice this
size.
"""

EVENTS_MAX: Final = 1024
"""Maximum number of events with the same Lamport time in a peer's state. A state with more is
malformed.
"""

MEMBERS: Final = "LTime"
EVENTS: Final = "EventLTime"
QUERIES: Final = "QueryLTime"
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
"""One item of a peer's state. None stands for an item that needs no action.

It is yielded all the same, so that reading it counts towards the slice of a turn.
"""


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
        for _ in range(reader.field_count()):
            name = reader.value()
            if type(name) is not bytes:
                fields.reject()
            clock = _CLOCKS.get(name)
            if clock is not None:
                yield ClockTime(clock, time_of({b"LTime": reader.value()}))
            elif name == b"StatusLTimes":
                for _ in range(reader.map_length()):
                    member = reader.value()
                    time = reader.value()
                    yield intent_of({b"Node": member, b"LTime": time})
            elif name == b"Events":
                for _ in range(reader.array_length()):
                    yield from _events(reader)
            elif name == b"LeftMembers":  # skipped: the membership table has this information
                for _ in range(reader.array_length()):
                    reader.value()
                    yield None
            else:
                reader.skip()
    except DecodeError:  # it is a ValueError, but already has its reason
        raise
    except (ValueError, UnpackException):
        raise DecodeError("msgpack") from None


def _events(reader: _StateReader) -> Iterator[UserEvent | None]:
    """Yield the events of one Lamport time, or a single None if there are no events."""
    events: list[object] = []
    found: RawMap = {}
    for _ in range(reader.map_length()):
        name = reader.value()
        if name == b"Events":
            count = reader.array_length()
            if count > EVENTS_MAX:
                fields.reject()
            events = [reader.value() for _ in range(count)]
        elif name == b"LTime":
            found[b"LTime"] = reader.value()
        else:
            reader.skip()
    if not events:
        yield None
    for event in events:
        yield event_of({**fields.as_map(event), **found})


class _StateReader:
    """A MessagePack reader that feeds its unpacker one chunk at a time."""

    def __init__(self, data: bytes) -> None:
        self._unpacker = unpacker(2 * CHUNK_BYTES)
        if data[:1] != bytes((STATE,)):
            raise DecodeError("type")
        self._data = data
        self._at = 1

    def value(self) -> object:
        return self._read(self._unpacker.unpack)

    def skip(self) -> None:
        self._read(self._unpacker.skip)

    def field_count(self) -> int:
        """Read the header of the state's outermost map, which may not be nil."""
        return self._read(self._unpacker.read_map_header)

    def map_length(self) -> int:
        """Read the header of a map, and return the number of its entries."""
        return self._length(self._unpacker.read_map_header)

    def array_length(self) -> int:
        return self._length(self._unpacker.read_array_header)

    def _read(self, read: Callable[[], Value]) -> Value:
        """Return the result of ``read``, feeding the unpacker more chunks as needed."""
        while True:
            try:
                return read()
            except OutOfData:
                chunk = self._data[self._at : self._at + CHUNK_BYTES]
                self._at += len(chunk)
                if not chunk:
                    raise DecodeError("size") from None
                self._unpacker.feed(chunk)

    def _length(self, read: Callable[[], int]) -> int:
        """Read an array or map header, and return its length. Nil counts as empty."""
        try:
            return self._read(read)
        except DecodeError:
            raise
        except ValueError:  # no such header comes next
            if self.value() is not None:
                fields.reject()
            return 0
