"""Streams: one message in each direction, and the end."""

from __future__ import annotations

from collections.abc import Callable, Generator
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import RefusalReason
from trio_gossip._util.messagepack import OutOfData, UnpackException, unpacker, write
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.codec._memberlist.fields import RawMap, pack_host
from trio_gossip.codec._memberlist.lzw import Expander
from trio_gossip.codec.messages import (
    MessageAck,
    MessageChunk,
    MessageOpen,
    Record,
    Refusal,
    StreamAck,
    StreamPing,
    SyncEnd,
    SyncMembers,
    SyncOpen,
)

if TYPE_CHECKING:
    from trio_gossip.codec.messages import Frame

PING, ACK, SYNC, USER, COMPRESSED, ERROR = 0, 2, 6, 8, 9, 13
ENCRYPTED, LABELLED = 10, 244

EXPANDED_MAX: Final = 32 * 1024 * 1024
"""Bytes that a compressed stream may stand for; one that stands for more is refused. They are
expanded as they come, and never held together. Application state that is skipped does not
count, as it is not expanded."""

SLICE_BYTES: Final = 16 * 1024
"""So much is expanded in one turn: a few bytes may stand for millions."""

VALUE_BYTES_MAX: Final = 128 * 1024
"""Bytes of one value, a member mostly; a stream with a longer one is refused. So much is held of a
stream at most, and as much again of what it stands for."""

NODES_MAX: Final = 2**20
"""Most records that a header may announce."""

SLICE: Final = 128
"""Records in a frame for the engine."""

_LENGTH_BYTES: Final = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
"""By the first byte of a text, or of bytes: how many follow that tell its length."""

Value = TypeVar("Value")


def _map(kind: int, **values: object) -> bytes:
    return bytes((kind,)) + write(values)


def _record(r: Record) -> bytes:
    return write(
        {
            "Addr": pack_host(r.address),
            "Incarnation": r.incarnation,
            "Meta": r.meta,
            "Name": r.name,
            "Port": r.address.port,
            "State": r.state,
            "Vsn": r.versions,
        }
    )


_WRITERS: Final[dict[type, Callable[[Any], bytes]]] = {
    SyncOpen: lambda f: _map(SYNC, Join=f.joining, Nodes=f.count, UserStateLen=f.state_size),
    SyncMembers: lambda f: b"".join(map(_record, f.records)),
    SyncEnd: lambda f: f.state,
    StreamPing: lambda f: _map(PING, Node=f.target, SeqNo=f.sequence, SourceNode=f.source),
    StreamAck: lambda f: _map(ACK, Payload=None, SeqNo=f.sequence),
    Refusal: lambda f: _map(ERROR, Error=f.text),
    MessageOpen: lambda f: _map(USER, UserMsgLen=f.size),
    MessageChunk: lambda f: f.data,
    MessageAck: lambda _: b"",  # the end of the stream says it
}


def write_frame(frame: Frame) -> bytes:
    """The bytes of one frame; none where the wire has no word for it."""
    return _WRITERS[type(frame)](frame)


class Need(Enum):
    """What a reader cannot go on without."""

    BYTES = auto()
    TURN = auto()
    """Another turn of the engine: it has done enough in this one."""


Steps: TypeAlias = "Generator[Frame | Need, None, None]"


class StreamReader:
    """Reads one direction of one stream.

    Args:
        name: of this member; a message that names nobody is meant for it.
        is_expanded: these bytes were compressed, and no part of them can be so again.
        state_max: bytes of the program's own state that are kept; a longer one is passed over.

    Attributes:
        is_behind: what has come is not read to its end: feed it again, if only with nothing.
    """

    def __init__(self, name: str, *, is_expanded: bool = False, state_max: int = 0) -> None:
        self._name = name
        self._state_max = state_max
        self._is_expanded = is_expanded
        self._unpacker = unpacker(2 * VALUE_BYTES_MAX)
        self._fed = 0
        self._steps = self._start()
        self.is_behind = False
        self._withheld_end: SyncEnd | None = None
        """Set when only unwanted state remains. The reader of the compressed bytes then drops the
        rest of them and yields this frame."""

    @property
    def buffered(self) -> int:
        """See :class:`~trio_gossip.codec._base.StreamDecoder`."""
        return self._fed - self._unpacker.tell()

    def feed_untrusted(self, data: bytes) -> list[Frame]:
        """See :class:`~trio_gossip.codec._base.StreamDecoder`."""
        frames: list[Frame] = []
        self.is_behind = False
        try:
            while True:
                chunk, data = data[:VALUE_BYTES_MAX], data[VALUE_BYTES_MAX:]
                self._unpacker.feed(chunk)
                self._fed += len(chunk)
                for step in self._steps:
                    self.is_behind = step is Need.TURN
                    if not isinstance(step, Need):
                        frames.append(step)
                    elif step is Need.BYTES or not data:
                        break
                if not data:
                    return frames
        except (ValueError, UnpackException) as error:
            self._unpacker, self._fed = unpacker(2 * VALUE_BYTES_MAX), 0
            if isinstance(error, DecodeError):
                raise
            raise DecodeError("msgpack") from None

    # Each of these yields frames, and what it cannot go on without.

    def _start(self) -> Steps:
        kind = (yield from self._bytes(1))[0]
        if kind == COMPRESSED and not self._is_expanded:
            yield from self._read_compressed()
            return
        if kind in (ENCRYPTED, LABELLED):
            raise DecodeError("sealed")
        mapping = yield from self._map()
        if kind == SYNC:
            yield from self._read_table(mapping)
        elif kind == USER:
            left = fields.number(mapping, b"UserMsgLen")
            yield MessageOpen("", self._name, left)
            while left:
                chunk = self._unpacker.read_bytes(min(left, SLICE_BYTES))
                left -= len(chunk)
                yield MessageChunk(chunk) if chunk else Need.BYTES
        elif kind == PING:
            target = fields.text(mapping, b"Node") or self._name
            sequence = fields.number(mapping, b"SeqNo")
            yield StreamPing(sequence, target, fields.text(mapping, b"SourceNode"))
        elif kind == ACK:
            yield StreamAck(fields.number(mapping, b"SeqNo"))
        elif kind == ERROR:
            text = fields.data(mapping, b"Error").decode(errors="replace")
            yield Refusal(RefusalReason.UNKNOWN, ascii(text)[1:-1][:200])
        else:
            raise DecodeError("unknown_frame")
        while True:  # nothing follows that would be for us
            yield Need.BYTES

    def _bytes(self, size: int) -> Generator[Need, None, bytes]:
        """So many bytes between values."""
        data = bytearray()
        while len(data) < size:
            chunk = self._unpacker.read_bytes(size - len(data))
            data += chunk
            if not chunk:
                yield Need.BYTES
        return bytes(data)

    def _skip(self, size: int) -> Generator[Need, None, None]:
        """Drop so many bytes as they arrive."""
        while size:
            chunk = self._unpacker.read_bytes(min(size, SLICE_BYTES))
            size -= len(chunk)
            if not chunk:
                yield Need.BYTES

    def _next(self, read: Callable[[], Value]) -> Generator[Need, None, Value]:
        """What ``read`` gives, once all of it is there."""
        while True:
            try:
                return read()
            except OutOfData:
                yield Need.BYTES

    def _map(self) -> Generator[Need, None, RawMap]:
        return fields.as_map((yield from self._next(self._unpacker.unpack)))

    def _read_compressed(self) -> Steps:
        """A map with the algorithm, and then the compressed bytes."""
        for _ in range((yield from self._next(self._unpacker.read_map_header))):
            name = yield from self._next(self._unpacker.unpack)
            if name == b"Buf":
                break
            value = yield from self._next(self._unpacker.unpack)
            if name == b"Algo" and value != 0:
                raise DecodeError("compression")
        else:
            raise DecodeError("compression")
        left = yield from self._read_length()
        expander = Expander()
        reader = StreamReader(self._name, is_expanded=True, state_max=self._state_max)
        size = 0
        while True:
            plain = expander.read(SLICE_BYTES)
            size += len(plain)
            if size > EXPANDED_MAX:
                raise DecodeError("compression")
            if plain:
                yield from reader.feed_untrusted(plain)
                if reader._withheld_end is not None:
                    # Closing before the peer has written everything would make it log an error.
                    yield from self._skip(left)
                    yield reader._withheld_end
                    break
                yield Need.TURN
            elif expander.has_ended:
                break
            elif not left:
                raise DecodeError("compression")  # it has no end
            elif chunk := self._unpacker.read_bytes(min(left, SLICE_BYTES)):
                left -= len(chunk)
                expander.feed(chunk)
            else:
                yield Need.BYTES
        while True:
            yield Need.BYTES

    def _read_length(self) -> Generator[Need, None, int]:
        """The head of a value that is text or bytes."""
        head = (yield from self._bytes(1))[0]
        if head >> 5 == 0b101:
            return head & 31
        size = _LENGTH_BYTES.get(head)
        if size is None:
            raise DecodeError("compression")
        return int.from_bytes((yield from self._bytes(size)), "big")

    def _read_table(self, header: RawMap) -> Steps:
        left = fields.number(header, b"Nodes", NODES_MAX)
        state = fields.number(header, b"UserStateLen")
        yield SyncOpen("", Address("", 0), header.get(b"Join") is True)
        records: list[Record] = []
        count = 0
        unpack = self._unpacker.unpack
        while left:
            try:  # not by _map: a generator for each of thousands takes longer than to read it
                value = unpack()
            except OutOfData:
                yield Need.BYTES
                continue
            left -= 1
            mapping = fields.as_map(value)
            try:
                records.append(_read_record(mapping))
            except DecodeError:
                continue  # one that nobody can use; the others are good
            if len(records) == SLICE:
                count += SLICE
                yield SyncMembers(records)
                records = []
        if records:
            yield SyncMembers(records)
        count += len(records)
        if state <= self._state_max:
            yield SyncEnd(count, state=(yield from self._bytes(state)))
        elif self._is_expanded:
            self._withheld_end = SyncEnd(count)
        else:
            yield from self._skip(state)
            yield SyncEnd(count)


def _read_record(mapping: RawMap) -> Record:
    incarnation, name, address, meta, versions = fields.claim(mapping, b"Name")
    state = fields.number(mapping, b"State", 3)
    return Record(name, address, meta, versions, incarnation, state)
