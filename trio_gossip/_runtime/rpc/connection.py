"""One end of a kept stream on which members ask and answer: what is written, read and held.

Payloads travel in pieces that take turns, so that a long one delays no short one.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Final, Protocol

import attrs
import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native import fields
from trio_gossip.codec.messages import Answer, Ask, Piece
from trio_gossip.transport import classify_dial_error, watch_stream

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config
    from trio_gossip.codec.messages import Frame
    from trio_gossip.engine import Engine
    from trio_gossip.engine.outputs import Remark
    from trio_gossip.transport import Transport

HELD_QUESTIONS: Final = 4
"""Questions and answers of the largest size whose bytes are held at once: so many of all that this
member asks, and so many of all that it is asked. What finds no room is refused. One member has half
of it at most, and the last place is for short ones."""

PIECE_BYTES: Final = 16 * 1024
"""Bytes of a payload that travel at once. The pieces of a longer one take turns with all others."""

WRITE_BYTES: Final = 64 * 1024
"""Bytes that the other end has to read within the time for which it may read nothing."""

READ_BYTES: Final = 16 * 1024
"""Bytes asked of a stream at once."""

BROKEN: Final = (OSError, trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError)
"""What a stream raises that cannot be opened, or does not go on."""

NONSENSE: Final = "what it sent makes no sense"
"""Why a talk ended that the other end has broken."""

_CODEC: Final = NativeCodec()


class Host(Protocol):
    """What talks need of the driver."""

    config: Config
    engine: Engine
    transport: Transport
    stopped: bool

    def remark(self, remark: Remark, error: BaseException | None = None) -> None:
        """Tell a person, in the log."""
        ...


@attrs.define(eq=False)
class MemoryBudget:
    """What all talks in one direction share.

    Attributes:
        payload_max: bytes of the longest question and answer.
        left: bytes that further payloads may have.
    """

    payload_max: int
    left: int = attrs.Factory(lambda self: HELD_QUESTIONS * self.payload_max, takes_self=True)


class RpcConnection(ABC):
    """One end of a kept stream. Reads and writes at the same time: of two that both only write
    neither would go on.

    Args:
        room: shared with others.
        unread_max: frames that may wait to be written before no more is read.

    Attributes:
        is_taken: whether the asked end has said that it answers. No question leaves before.
        held: bytes of payloads that this end holds, also those that have not come or gone.
        scope: ends it.
    """

    def __init__(self, room: MemoryBudget, unread_max: float) -> None:
        self.is_taken = False
        self.held = 0
        self.room = room
        self.scope = trio.CancelScope()
        self._incoming: dict[int, tuple[Ask | Answer, bytearray]] = {}
        self._outgoing: dict[int, memoryview] = {}
        self._unwritten: list[bytes] = []
        self._leaving = 0
        self._unread_max = unread_max
        self._moved = trio.lowlevel.ParkingLot()

    def fits(self, question: int) -> bool:
        """Whether there is room for a question of so many bytes. A long one leaves room for short
        ones, and for others as much as its talk has: a few members do not take all.
        """
        others = self.held + self.room.payload_max if question > PIECE_BYTES else 0
        return question + others <= self.room.left

    def hold(self, more: int) -> None:
        """Hold so many more bytes, or less."""
        self.held += more
        self.room.left -= more

    def say(self, frame: Frame) -> None:
        """Have a frame written soon, with all others that wait."""
        if isinstance(frame, Ask | Answer) and len(frame.payload) > PIECE_BYTES:
            self._outgoing[frame.number] = memoryview(frame.payload)
            frame.more, frame.payload = len(frame.payload), b""
        if isinstance(frame, Answer):
            self._leaving += len(frame.payload)
        self._unwritten.append(_CODEC.encode_frame(frame))
        self._moved.unpark_all()

    def drop(self, number: int) -> int:
        """Neither send nor take more of a payload; returns how many bytes were still to be sent."""
        self._incoming.pop(number, None)
        return len(self._outgoing.pop(number, b""))

    async def run(self, stream: trio.abc.Stream, first: Frame, patience: float) -> str:
        """Talk until the stream ends, and return why it did.

        Args:
            stream: is not closed.
            first: what this end begins with.
            patience: seconds for which the other host may be silent, and its program read nothing.
        """
        watch_stream(stream, patience)
        why = "it reads nothing"
        async with trio.open_nursery() as self.nursery:
            self.nursery.start_soon(self._write, stream, _CODEC.encode_frame(first), patience)
            why = await self._read(stream)
            self.nursery.cancel_scope.cancel()
        return why

    async def _write(self, stream: trio.abc.Stream, data: bytes, patience: float) -> None:
        leaving = 0
        try:
            while True:
                for start in range(0, len(data), WRITE_BYTES):
                    with trio.fail_after(patience):
                        await stream.send_all(data[start : start + WRITE_BYTES])
                self.sent(leaving)
                while not (self.is_taken and (self._unwritten or self._outgoing)):
                    await self._moved.park()
                if self._outgoing:
                    self._unwritten.append(self._next_piece())
                data = b"".join(self._unwritten)
                self._unwritten.clear()
                leaving, self._leaving = self._leaving, 0
                self._moved.unpark_all()
        except trio.TooSlowError:
            self.nursery.cancel_scope.cancel()
        except BROKEN:  # the reader will hear of it too, and must not wait for room any more
            self._unread_max = math.inf
            self._moved.unpark_all()

    def _next_piece(self) -> bytes:
        number, rest = next(iter(self._outgoing.items()))
        del self._outgoing[number]
        if len(rest) > PIECE_BYTES:
            self._outgoing[number] = rest[PIECE_BYTES:]  # behind the others
        piece = bytes(rest[:PIECE_BYTES])
        self._leaving += len(piece)
        return _CODEC.encode_frame(Piece(number, piece))

    async def _read(self, stream: trio.abc.Stream) -> str:
        decoder = _CODEC.stream_decoder(accepted=False)
        try:
            while data := bytes(await stream.receive_some(READ_BYTES)):
                for frame in decoder.feed_untrusted(data):
                    self._join(frame)
                while len(self._unwritten) > self._unread_max:
                    await self._moved.park()
        except BROKEN as error:
            return words(error)
        except DecodeError as error:
            return f"{NONSENSE} ({error.reason})"
        return "ended"

    def _join(self, frame: Frame) -> None:
        """Put the pieces of a long payload together."""
        if isinstance(frame, Piece):
            if frame.number not in self._incoming:
                return  # refused or withdrawn meanwhile
            whole, data = self._incoming[frame.number]
            data += frame.data
            whole.more -= len(frame.data)
            if whole.more < 0 or not frame.data:
                raise DecodeError("field")
            if whole.more:
                return
            del self._incoming[frame.number]
            whole.payload = bytes(data)
            frame = whole
        elif isinstance(frame, Ask | Answer):
            if not self.begin(frame, len(frame.payload) + frame.more):
                return
            if frame.more:
                self._incoming[frame.number] = frame, bytearray(frame.payload)
                return
        self.take(frame)

    @abstractmethod
    def begin(self, frame: Ask | Answer, size: int) -> bool:
        """A question or an answer of ``size`` bytes begins to come. False: it is not wanted.

        Raises:
            DecodeError: it has no place here.
        """

    @abstractmethod
    def take(self, frame: Frame) -> None:
        """A frame came. Of a long payload all is there.

        Raises:
            DecodeError: it has no place here.
        """

    @abstractmethod
    def sent(self, size: int) -> None:
        """So many bytes of payloads have left."""


def words(error: BaseException) -> str:
    """Why a stream could not be opened, or broke."""
    return classify_dial_error(error).value.replace("_", " ")


def check_name(name: str) -> None:
    """Raise LocalProtocolError for a name that others would not read."""
    try:
        fields.name(name)
    except DecodeError:
        text = f"{name!r} is no name of a question: 1 to 255 bytes of printable text"
        raise LocalProtocolError(text) from None
