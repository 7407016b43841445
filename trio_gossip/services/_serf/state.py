"""Serf's state at the end of a table: clocks, who joined and left when, and late events."""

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
"""So much of a state is looked at together, and no value in it may be longer than twice that."""

EVENTS_MAX: Final = 1024
"""Events of one tick in a state; one with more makes no sense."""

MEMBERS, EVENTS, QUERIES = "LTime", "EventLTime", "QueryLTime"
CLOCKS: Final = (MEMBERS, EVENTS, QUERIES)
"""Names of the clocks."""

_CLOCKS: Final[dict[object, str]] = {name.encode(): name for name in CLOCKS}

Value = TypeVar("Value")


@attrs.frozen
class ClockTime:
    """The time of one of the ``CLOCKS``: that of what is told next."""

    clock: str
    time: int


StateItem: TypeAlias = Intent | UserEvent | ClockTime | None
"""Something that a state says. None stands for what says nothing."""


def write_state(
    times: Mapping[str, int],
    statuses: Mapping[str, int],
    left: list[str],
    events: list[dict[str, object]],
) -> bytes:
    """Clocks, when each member told something of itself last, who has left, and late events."""
    return write_map(STATE, **times, Events=events, LeftMembers=left, StatusLTimes=statuses)


def read_state_untrusted(data: bytes) -> Iterator[StateItem]:
    """What a state says, as messages, one at a time. Statuses are joins, as a member that has left
    says so by its record.

    Raises:
        DecodeError: the rest makes no sense.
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
            elif name == b"LeftMembers":  # their records say so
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
    """The events of one tick, or nil."""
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
    """Gives an unpacker a piece when it has read the one before."""

    def __init__(self, data: bytes) -> None:
        self.unpacker = unpacker(2 * CHUNK_BYTES)
        if data[:1] != bytes((STATE,)):
            raise DecodeError("type")
        self._data = data
        self._at = 1

    def read_value(self, read: Callable[[], Value]) -> Value:
        """What ``read`` gives."""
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
        """How many follow; none for nil."""
        try:
            return self.read_value(read)
        except DecodeError:
            raise
        except ValueError:
            return 0 if self.read_value(self.unpacker.unpack) is None else fields.reject()
