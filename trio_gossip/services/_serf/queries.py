"""Questions to many members at once. Each that fits answers by a datagram, once at most."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.members import MemberState
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist.fields import pack_host
from trio_gossip.services._serf import filters
from trio_gossip.services._serf.clock import Clock, SeenBuffer
from trio_gossip.services._serf.pattern_syntax import PatternError
from trio_gossip.services._serf.wire import (
    ACK,
    CONFLICT,
    NO_BROADCAST,
    QUERY_BYTES_MAX,
    RESPONSE,
    Query,
    Relayed,
    Response,
    write_map,
    write_query,
    write_relayed,
    write_response,
)
from trio_gossip.services.base import MOMENT

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.services.base import Host

INTERNAL: Final = "_serf_"
"""Questions whose names begin so are answered by Serf itself."""

QUERIES_MAX: Final = 1024
"""Questions of this member that wait for answers. One more raises ``LocalProtocolError``."""

RELAYS_MAX: Final = 5
"""By so many other members an answer goes as well at most, whatever the question asks for."""

RELAY_FACTOR: Final = 2
"""Members by way of which each answer to a question of this member is to come as well, as datagrams
get lost."""

RELAY_TARGETS: Final = 16
"""To so many members at most. Of more, too many would answer at once."""

ALIVE, LEFT, FAILED = 1, 3, 4
_VERSIONS: Final = (
    *("ProtocolMin", "ProtocolMax", "ProtocolCur"),
    *("DelegateMin", "DelegateMax", "DelegateCur"),
)
_STATUS: Final = {MemberState.LEFT: LEFT, MemberState.FAILED: FAILED}


@attrs.frozen
class Ask:
    """A question of this member.

    Attributes:
        members: the members that are to answer.
        heard: called with the name of a member and its answer, or None for its receipt.
    """

    name: str
    payload: bytes = attrs.field(repr=False)
    members: tuple[str, ...]
    seconds: float
    heard: Callable[[str, bytes | None], None]


@attrs.frozen
class Reply:
    """The answer of this member to a question."""

    query: Query
    payload: bytes = attrs.field(repr=False)


@attrs.define(eq=False)
class _PendingQuery:
    """A question of ours that is open; a long one goes out in several parts."""

    command: Ask
    done: Callable[[], None]
    token: int | None
    until: float
    unacked: set[str]
    waiting: set[str]
    numbers: list[tuple[int, int]] = attrs.field(factory=list[tuple[int, int]])


QueryHandler = Callable[[Query], None]
"""Takes a question for the application."""


class Queries:
    """Asks, answers, and passes answers on.

    Args:
        clock: that of questions.
        pending: takes those for the application.
    """

    def __init__(self, clock: Clock, on_query: QueryHandler) -> None:
        self._clock = clock
        self._seen = SeenBuffer(clock)
        self._on_query = on_query
        self._pending: dict[tuple[int, int], _PendingQuery] = {}
        self.internal: dict[str, Callable[[Query], bytes | None]] = {"conflict": self._conflict}
        """What Serf answers itself, by the rest of the name."""

    def attach(self, host: Host) -> None:
        """Take the host."""
        self._host = host

    # -- asking -------------------------------------------------------------------------

    def ask(self, command: Ask, done: Callable[[], None], token: int | None = None) -> None:
        """Ask, and call ``done`` when all have answered or the time is over.

        Raises:
            LocalProtocolError: it is too long, or too many are open.
        """
        host = self._host
        members = set(command.members)
        pending = _PendingQuery(
            command, done, token, host.now + command.seconds, members, members.copy()
        )
        queries = self._split(command, command.members)
        if len(self._pending) + len(queries) > QUERIES_MAX:
            raise LocalProtocolError(f"{QUERIES_MAX} questions are open already")
        for make in queries:
            query = make(self._clock.tick())
            number = query.time, query.number
            self._seen.is_new(*number, 0)
            self._pending[number] = pending
            pending.numbers.append(number)
            host.tell(("query", *number), write_query(query), is_ours=True)
            if filters.selects(query.filters, host.name, {}):
                self._answer(query)

    def _split(self, command: Ask, names: tuple[str, ...]) -> list[Callable[[int], Query]]:
        """The question for these members, in parts if their names are too many for one."""
        host = self._host
        me = host.find(host.name)
        assert me is not None, "this member is in its own table"
        is_for_all = len(names) == len(host.members())
        make = partial(
            Query,
            number=host.rng.getrandbits(31),
            address=me.address,
            source=host.name,
            filters=() if is_for_all else (filters.write_names(names),),
            flags=ACK,
            relays=RELAY_FACTOR if len(names) <= RELAY_TARGETS else 0,
            timeout=command.seconds,
            name=command.name,
            payload=command.payload,
        )
        size = len(write_query(make(2**62)))
        if size <= min(QUERY_BYTES_MAX, host.room):
            return [make]
        half = len(names) // 2
        if not half:
            raise LocalProtocolError(
                f"a question of {size} bytes is over the limit of {QUERY_BYTES_MAX} bytes"
            )
        return [*self._split(command, names[:half]), *self._split(command, names[half:])]

    def abandon(self, token: int) -> None:
        """Nobody waits for the answers any more."""
        for pending in dict.fromkeys(self._pending.values()):
            if pending.token == token:
                self._forget(pending)

    def _forget(self, pending: _PendingQuery) -> None:
        for number in pending.numbers:
            del self._pending[number]

    def handle_response(self, response: Response) -> None:
        """An answer came, or a receipt. What comes by several ways counts once."""
        pending = self._pending.get((response.time, response.number))
        member = response.member
        if pending is None or member not in (
            pending.unacked if response.is_ack else pending.waiting
        ):
            self._host.bump("serf_answer_unexpected")
        elif response.is_ack:
            pending.unacked.discard(member)
            pending.command.heard(member, None)
        else:
            pending.waiting.discard(member)
            pending.command.heard(member, response.payload)
            if not pending.waiting:
                self._end(pending)

    def _end(self, pending: _PendingQuery) -> None:
        self._forget(pending)
        pending.done()

    @property
    def next_deadline(self) -> float:
        """When the time of the next question is over."""
        return min((pending.until for pending in self._pending.values()), default=math.inf)

    def expire(self) -> None:
        """End the questions whose time is over."""
        now = self._host.now + MOMENT
        for pending in dict.fromkeys(self._pending.values()):  # in order: a run can be repeated
            if pending.until <= now:
                self._end(pending)

    # -- answering ----------------------------------------------------------------------

    def receive(self, query: Query) -> bool:
        """A question came; True if others may not know it."""
        if not self._clock.witness(query.time):
            self._host.bump("serf_time")
            return False
        if not self._seen.is_new(query.time, query.number, 0):
            return False
        me = self._host.find(self._host.name)
        try:
            if me is not None and filters.selects(query.filters, me.name, me.tags):
                self._answer(query)
        except DecodeError as error:
            self._host.bump(f"serf_{error.reason}")
        except PatternError as error:
            self._host.bump("serf_filter")
            text = f"the query {query.name[:100]!r} is not answered, because {error}"
            self._host.remark("tag pattern", text)
        return not query.flags & NO_BROADCAST

    def _answer(self, query: Query) -> None:
        if query.flags & ACK:
            self._respond(query, b"", is_ack=True)
        if not query.name.startswith(INTERNAL):
            self._on_query(query)
            return
        answer = self.internal.get(query.name.removeprefix(INTERNAL))
        payload = None if answer is None else answer(query)
        if payload is not None and self._respond(query, payload) > QUERY_BYTES_MAX:
            self._host.bump("serf_answer_too_long")

    def reply(self, reply: Reply) -> None:
        """Send the answer of the application.

        Raises:
            LocalProtocolError: it is too long.
        """
        size = self._respond(reply.query, reply.payload)
        if size > QUERY_BYTES_MAX:
            raise LocalProtocolError(
                f"an answer of {size} bytes is over the limit of {QUERY_BYTES_MAX} bytes"
            )

    def _respond(self, query: Query, payload: bytes, *, is_ack: bool = False) -> int:
        """Send an answer or a receipt, unless it is too long; returns its size."""
        host = self._host
        response = Response(query.time, query.number, host.name, is_ack, payload)
        data = write_response(response)
        if len(data) > QUERY_BYTES_MAX:
            return len(data)
        if query.source == host.name:
            self.handle_response(response)
        elif self._send(query.address, data):
            self._send_via_relays(query, data)
        return len(data)

    def _send_via_relays(self, query: Query, data: bytes) -> None:
        """Send an answer by way of others as well."""
        host = self._host
        relays = min(query.relays, RELAYS_MAX)
        relayed = write_relayed(query.address, query.source, data) if relays else b""
        others = [each for each in host.members() if each.name not in (host.name, query.source)]
        if relays <= len(others) and len(relayed) <= QUERY_BYTES_MAX:
            for member in host.rng.sample(others, relays):
                self._send(member.address, relayed)

    def relay(self, relayed: Relayed) -> None:
        """Pass an answer on; nothing else, and to members only."""
        if relayed.message[:1] == bytes((RESPONSE,)):
            self._send(relayed.address, relayed.message)
        else:
            self._host.bump("serf_type")

    def _send(self, address: Address, data: bytes) -> bool:
        """Send to a member; False if there is none."""
        name = self._host.name_at(address)
        try:
            if name is not None:
                self._host.send(name, data)
                return True
        except LocalProtocolError:  # it has gone, or is this one
            pass
        self._host.bump("serf_answer_to_stranger")
        return False

    def _conflict(self, query: Query) -> bytes | None:
        """Two processes have one name, and ask who is known by it. Nothing is said of ourselves, as
        in Go, nor of an unknown member, which would count against both.
        """
        member = self._host.find(query.payload.decode(errors="replace"))
        if member is None or member.name == self._host.name:
            return None
        return write_map(
            CONFLICT,
            Name=member.name,
            Addr=pack_host(member.address),
            Port=member.address.port,
            Tags=dict(member.tags),
            Status=_STATUS.get(member.state, ALIVE),
            **dict(zip(_VERSIONS, member.versions, strict=False)),
        )
