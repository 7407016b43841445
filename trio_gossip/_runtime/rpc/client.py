"""Questions to members: one kept stream for all that this member asks of another.

Such a *talk* begins with the first question, and ends when none was asked for a while. So none
waits for a handshake, and the end of a process shows at once. The engine lets the stream in and
knows who has failed; nothing here has a say in who is a member.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from itertools import count
from typing import TYPE_CHECKING, Final, TypeAlias

import attrs
import trio

from trio_gossip._model.errors import (
    AnswerError,
    LocalProtocolError,
    PeerUnreachableError,
    QuestionRefusedError,
)
from trio_gossip._model.failures import Outcome
from trio_gossip._runtime.rpc.connection import (
    BROKEN,
    PIECE_BYTES,
    MemoryBudget,
    RpcConnection,
    check_name,
    words,
)
from trio_gossip._runtime.rpc.outliers import Outliers
from trio_gossip.codec import DecodeError
from trio_gossip.codec.messages import (
    Answer,
    Ask,
    AwaitPlace,
    Refusal,
    ServiceAnswer,
    ServiceRequest,
    Withdraw,
)
from trio_gossip.engine._streams.requests import QUESTIONS_SERVICE

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.rpc.connection import Host
    from trio_gossip.codec.messages import Frame

ASKED_MAX: Final = 4096
"""Questions to one member that may be open. One more raises ``LocalProtocolError``."""

QUIET_SECONDS: Final = 30.0
"""Seconds without a question after which a talk is ended. The next question opens another."""

FIRST_NUMBER: Final = 1 << 16
"""The number of the first call. The codec reads numbers of this size fastest."""

_REFUSED: Final = (Outcome.BUSY, Outcome.UNKNOWN, Outcome.TOO_LONG)


Claim: TypeAlias = Callable[[], bool]
"""Asked when a member has a place for a question: whether it is still wanted there."""


@attrs.define(eq=False)
class _PendingCall:
    """A call that waits for its answer.

    Attributes:
        size: bytes held for it: of the question, then of the answer.
        question: what waits for a place there; None once it is asked.
    """

    size: int = 0
    question: Ask | None = None
    claim: Claim = lambda: True
    done: trio.Event = attrs.field(factory=trio.Event)
    answer: bytes = b""
    error: Exception | None = None

    def end(self, answer: bytes = b"", error: Exception | None = None) -> None:
        """The first end counts."""
        if not self.done.is_set():
            self.answer, self.error = answer, error
            self.done.set()


class _ClientConnection(RpcConnection):
    """A talk that we opened. Its scope ends the quiet ones by its deadline.

    Attributes:
        open: the waiting callers, by number.
        last: number of the latest question.
    """

    def __init__(self, host: Host, member: Member, room: MemoryBudget) -> None:
        super().__init__(room, math.inf)  # an answer makes nothing that is to be written
        self.bump = host.engine.bump
        self.member = member
        self.open: dict[int, _PendingCall] = {}
        self.last = 0

    async def ask(self, number: int, name: str, payload: bytes, claim: Claim | None) -> bytes:
        """Ask, and wait for the answer."""
        size, limit = len(payload), self.room.payload_max
        if size > limit:
            raise LocalProtocolError(
                f"a question of {size} bytes is over the limit of {limit} bytes"
            )
        if len(self.open) >= ASKED_MAX or (claim is None and not self.fits(size)):
            self.bump("ask_full")
            raise LocalProtocolError("too many questions are open")
        self.last = number
        waiting = self.open[number] = _PendingCall()
        self.scope.deadline = math.inf
        if claim is None:
            self._ask(waiting, Ask(number, name, payload))
        else:
            waiting.question = Ask(number, name, payload)
            waiting.claim = claim
            self.say(AwaitPlace(number, name, size))
        try:
            await waiting.done.wait()
        finally:
            del self.open[number]
            self.hold(-waiting.size)
            self.drop(number)
            if not waiting.done.is_set():
                self.bump("ask_withdrawn")
                self.say(Withdraw(number))
            if not self.open:
                self.scope.deadline = trio.current_time() + QUIET_SECONDS
        if waiting.error is not None:
            raise waiting.error
        return waiting.answer

    def _ask(self, waiting: _PendingCall, question: Ask) -> None:
        waiting.size = len(question.payload)
        self.hold(waiting.size)
        self.say(question)

    def begin(self, frame: Ask | Answer, size: int) -> bool:
        limit = self.room.payload_max
        is_ours = FIRST_NUMBER <= frame.number <= self.last
        if isinstance(frame, Ask) or (size > limit and not is_ours):
            raise DecodeError("unexpected")
        waiting = self.open.get(frame.number)
        if waiting is None or waiting.done.is_set():
            return False  # withdrawn meanwhile
        if size > limit or (size > PIECE_BYTES and size - waiting.size > self.room.left):
            self.bump("ask_answer_full")
            text = f"there is no room for the answer of {self.member.name}, {size} bytes"
            if size > limit:
                text += f": message_bytes_max is {limit} here"
            waiting.end(error=AnswerError(text))
            self.say(Withdraw(frame.number))
            return False
        self.hold(size - waiting.size)
        waiting.size = size
        return True

    def sent(self, size: int) -> None:
        """Held until the call ends: its answer may need the room."""

    def take(self, frame: Frame) -> None:
        if isinstance(frame, ServiceAnswer) and not self.is_taken:
            self.is_taken = True
            self._moved.unpark_all()
        elif isinstance(frame, Refusal):  # what has no answer by now was not begun
            text = f"{self.member.name} takes no questions: {frame.text}"
            self.end("ask_refused", lambda: QuestionRefusedError(text))
            self.scope.cancel()
        elif isinstance(frame, Answer):
            self._answered(self.open[frame.number], frame)
        else:
            raise DecodeError("unexpected")

    def _answered(self, waiting: _PendingCall, frame: Answer) -> None:
        if frame.outcome == Outcome.FREE:
            question, waiting.question = waiting.question, None
            if question is None:
                raise DecodeError("unexpected")
            if waiting.claim():
                self._ask(waiting, question)
            else:
                waiting.end(error=QuestionRefusedError("another member has taken it"))
                self.say(Withdraw(frame.number))
            return
        if frame.outcome == Outcome.ANSWERED:
            self.bump("ask_answered")
            waiting.end(frame.payload)
            return
        is_refused = frame.outcome in _REFUSED
        self.bump("ask_refused" if is_refused else "ask_raised")
        kind = QuestionRefusedError if is_refused else AnswerError
        waiting.end(error=kind(f"{self.member.name}: {frame.payload.decode(errors='replace')}"))

    def end(self, counter: str, error: Callable[[], Exception]) -> None:
        """No more answers will come."""
        for waiting in self.open.values():
            if not waiting.done.is_set():
                self.bump(counter)
                waiting.end(error=error())


class RpcClient:
    """All talks that this member has opened."""

    nursery: trio.Nursery

    def __init__(self, host: Host) -> None:
        self._host = host
        self._talks: dict[str, _ClientConnection] = {}
        self._numbers = count(FIRST_NUMBER)
        self._room = MemoryBudget(host.config.message_bytes_max)
        self.outliers = Outliers()
        self.rng = random.Random(host.config.seed)
        """Breaks ties in ``ask_any``. The engine's generator is used within its turns only."""
        self.changed = trio.lowlevel.ParkingLot()
        """Waits until members have changed, or the cluster has stopped."""

    @property
    def is_over(self) -> bool:
        """Whether nobody can be asked any more."""
        return self._host.stopped

    def load(self, name: str) -> tuple[int, int]:
        """Our open questions to a member, and the latest: the least busy, for longest, is next."""
        talk = self._talks.get(name)
        return (0, 0) if talk is None else (len(talk.open), talk.last)

    async def ask(
        self, member: Member, name: str, payload: bytes, claim: Claim | None = None
    ) -> bytes:
        """Ask and wait for the answer; see :meth:`.Cluster.ask`. With a claim wait for a place."""
        check_name(name)
        talk = self._talks.get(member.name)
        if (
            talk is None
            or talk.scope.cancel_called  # it ends just now
            or talk.member.address != member.address
        ):
            talk = self._talks[member.name] = _ClientConnection(self._host, member, self._room)
            self.nursery.start_soon(self._keep, talk)
        return await talk.ask(next(self._numbers), name, payload, claim)

    def failed(self, name: str) -> None:
        """A member has failed: nobody waits for it any more."""
        if name in self._talks:
            self._talks[name].scope.cancel()

    async def _keep(self, talk: _ClientConnection) -> None:
        member, why = talk.member, "it has failed"
        try:
            with talk.scope:
                why = await self._talk(talk)
        finally:
            if self._talks.get(member.name) is talk:
                del self._talks[member.name]
            text = f"{member.name} at {member.address}: {why}"
            talk.end("ask_lost", lambda: PeerUnreachableError(text, may_have_begun=talk.is_taken))

    async def _talk(self, talk: _ClientConnection) -> str:
        """Dial, and talk until that ends; returns why it did."""
        host, member = self._host, talk.member
        opening = ServiceRequest(host.config.name, member.name, QUESTIONS_SERVICE, b"")
        try:
            with trio.fail_after(host.config.stream_timeout):
                stream = await host.transport.open_stream(member.address, member.name)
        except BROKEN as error:
            return words(error)
        async with stream:
            return await talk.run(stream, opening, host.config.floor_stalled)
