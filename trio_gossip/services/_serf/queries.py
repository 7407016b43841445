"""Serf queries: a request is gossiped, and each selected member responds by datagram.

A member responds at most once. Because datagrams get lost, a query can ask for copies of each
response to be relayed through other members. Responses are sent and relayed only to addresses of
known members.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from trio_gossip._model.errors import LocalProtocolError, LocalUnavailableError
from trio_gossip._model.members import MemberState
from trio_gossip._util.messagepack import write_map
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist.fields import pack_host
from trio_gossip.engine._service import MOMENT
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
    write_query,
    write_relayed,
    write_response,
)

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip.engine._service import Host

INTERNAL: Final = "_serf_"
"""Name prefix of the queries that Serf handles itself, without the application."""

QUERIES_MAX: Final = 1024
"""Maximum number of local Serf queries that wait for responses. A further query raises
``LocalProtocolError``.
"""

RELAY_FACTOR_MAX: Final = 5
"""Maximum number of members through which copies of a response are relayed, regardless of the
query's relay factor.
"""

RELAY_FACTOR: Final = 2
"""Relay factor of local queries: the number of members that relay a copy of each response, because
datagrams get lost.
"""

RELAY_TARGETS: Final = 16
"""Maximum number of targets for which a query requests relays. With more targets, too many
responses would arrive together.
"""

# Serf's codes for the status of a member.
ALIVE: Final = 1
LEFT: Final = 3
FAILED: Final = 4

_VERSIONS: Final = (
    "ProtocolMin",
    "ProtocolMax",
    "ProtocolCur",
    "DelegateMin",
    "DelegateMax",
    "DelegateCur",
)
_STATUS: Final = {MemberState.LEFT: LEFT, MemberState.FAILED: FAILED}


@attrs.frozen
class Ask:
    """A command to send a query.

    Attributes:
        members: The names of the members that should respond.
        heard: Called with a member's name and its response, or with None for its ack.
        sent: Called with the number of queries that were sent. A long list of members needs
            several.
    """

    name: str
    payload: bytes = attrs.field(repr=False)
    members: tuple[str, ...]
    seconds: float
    heard: Callable[[str, bytes | None], None]
    sent: Callable[[int], None] = lambda _count: None


@attrs.frozen
class Reply:
    """A command to send the application's response to a query."""

    query: Query
    payload: bytes = attrs.field(repr=False)


class _QueryId(NamedTuple):
    """The Lamport time and the random number by which a response names its query."""

    time: int
    number: int


@attrs.define(eq=False)
class _PendingQuery:
    """A local query that waits for responses. A long list of targets splits it into parts.

    Attributes:
        unacked: The targets that have not acknowledged the query.
        waiting: The targets that have not responded.
        parts: The ID of each part.
    """

    command: Ask
    done: Callable[[], None]
    token: int | None
    until: float
    unacked: set[str]
    waiting: set[str]
    parts: list[_QueryId] = attrs.field(factory=list[_QueryId])


QueryHandler = Callable[[Query], None]
"""Callback that passes a received query to the application."""


class Queries:
    """The sender, responder and relay for queries.

    Args:
        clock: The Lamport clock for queries.
        on_query: Called with each query for the application.
    """

    def __init__(self, clock: Clock, on_query: QueryHandler) -> None:
        self._clock = clock
        self._host: Host  # set by `attach`
        self._seen: SeenBuffer[int] = SeenBuffer(clock)
        self._on_query = on_query
        self._pending: dict[_QueryId, _PendingQuery] = {}
        self.internal: dict[str, Callable[[Query], bytes | None]] = {"conflict": self._conflict}
        """Handlers of Serf's internal queries, by query name without the prefix."""

    def attach(self, host: Host) -> None:
        self._host = host

    # -- sending queries ----------------------------------------------------------------

    def ask(self, command: Ask, done: Callable[[], None], token: int | None = None) -> None:
        """Send a query, and call ``done`` when all targets have responded or it times out.

        Raises:
            LocalProtocolError: The query is too long, or too many queries are pending.
        """
        host = self._host
        pending = _PendingQuery(
            command,
            done,
            token,
            until=host.now + command.seconds,
            unacked=set(command.members),
            waiting=set(command.members),
        )
        queries = self._split(command, command.members)
        if len(self._pending) + len(queries) > QUERIES_MAX:
            raise LocalUnavailableError(f"{QUERIES_MAX} queries are already pending")
        command.sent(len(queries))
        for make in queries:
            query = make(self._clock.tick())
            # This member handles its own query below, and ignores the copies that gossip returns.
            self._seen.remember(query.time, query.number, 0)
            part = _QueryId(query.time, query.number)
            self._pending[part] = pending
            pending.parts.append(part)
            host.tell(("query", query.time, query.number), write_query(query), is_ours=True)
            if filters.selects(query.filters, host.name, {}):
                self._answer(query)

    def _split(self, command: Ask, names: tuple[str, ...]) -> list[Callable[[int], Query]]:
        """Return query factories for these members, several if the names do not fit one query.

        Each factory takes the query's Lamport time.
        """
        host = self._host
        me = host.find(host.name)
        assert me is not None, "this member is in its own table"
        # A query without a filter is short in a cluster of any size. Counting the names is not
        # enough, because a target may have gone since the caller chose it.
        is_for_all = set(names) == {member.name for member in host.members()}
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
        # The time is not known yet, so measure with one that has the longest encoding.
        size = len(write_query(make(2**62)))
        if size <= min(QUERY_BYTES_MAX, host.room):
            return [make]
        half = len(names) // 2
        if not half:
            raise LocalProtocolError(
                f"a query of {size} bytes is over the limit of {QUERY_BYTES_MAX} bytes"
            )
        return [*self._split(command, names[:half]), *self._split(command, names[half:])]

    def abandon(self, token: int) -> None:
        for pending in dict.fromkeys(self._pending.values()):
            if pending.token == token:
                self._forget(pending)

    def _forget(self, pending: _PendingQuery) -> None:
        for part in pending.parts:
            del self._pending[part]

    def handle_response(self, response: Response) -> None:
        """Handle a response or an ack. Of the copies that relays bring, only the first counts."""
        pending = self._pending.get(_QueryId(response.time, response.number))
        if pending is None:  # the query has ended
            self._host.bump("serf_answer_unexpected")
            return
        member = response.member
        expected = pending.unacked if response.is_ack else pending.waiting
        if member not in expected:  # a further copy, or a member that was not asked
            self._host.bump("serf_answer_unexpected")
            return

        expected.discard(member)
        if response.is_ack:
            pending.command.heard(member, None)
        else:
            pending.command.heard(member, response.payload)
            if not pending.waiting:
                self._end(pending)

    def _end(self, pending: _PendingQuery) -> None:
        self._forget(pending)
        pending.done()

    @property
    def next_deadline(self) -> float:
        """Return the time at which the next pending query times out, or infinity."""
        return min((pending.until for pending in self._pending.values()), default=math.inf)

    def expire(self) -> None:
        now = self._host.now + MOMENT
        # A query is listed once for each part. A set would make simulations non-deterministic.
        for pending in dict.fromkeys(self._pending.values()):
            if pending.until <= now:
                self._end(pending)

    # -- responding ---------------------------------------------------------------------

    def receive(self, query: Query) -> bool:
        """Handle a received query, and return whether to gossip it further."""
        if not self._clock.witness(query.time):
            self._host.bump("serf_time")
            return False
        if not self._seen.remember(query.time, query.number, 0):
            return False
        me = self._host.find(self._host.name)
        try:
            if me is not None and filters.selects(query.filters, me.name, me.tags):
                self._answer(query)
        except DecodeError as error:
            self._host.bump(f"serf_{error.reason}")
        except PatternError as error:
            self._host.bump("serf_filter")
            text = f"the query {query.name[:100]!r} was not answered, because {error}"
            self._host.remark("tag pattern", text)
        return not query.flags & NO_BROADCAST

    def _answer(self, query: Query) -> None:
        """Acknowledge a query that selects this member, and pass it to its handler."""
        if query.flags & ACK:
            self._respond(query, b"", is_ack=True)
        if not query.name.startswith(INTERNAL):
            self._on_query(query)
            return
        handler = self.internal.get(query.name.removeprefix(INTERNAL))
        payload = None if handler is None else handler(query)
        if payload is None:
            return
        size = self._respond(query, payload)
        if size > QUERY_BYTES_MAX:
            self._host.bump("serf_answer_too_long")

    def reply(self, reply: Reply) -> None:
        """Send the application's response.

        Raises:
            LocalProtocolError: The response is too long.
        """
        size = self._respond(reply.query, reply.payload)
        if size > QUERY_BYTES_MAX:
            raise LocalProtocolError(
                f"a response of {size} bytes is over the limit of {QUERY_BYTES_MAX} bytes"
            )

    def _respond(self, query: Query, payload: bytes, *, is_ack: bool = False) -> int:
        """Send a response or an ack unless it is too long, and return its encoded size."""
        host = self._host
        response = Response(query.time, query.number, host.name, is_ack, payload)
        data = write_response(response)
        if len(data) > QUERY_BYTES_MAX:
            return len(data)
        if query.source == host.name:
            self.handle_response(response)
        elif self._send(query.address, data):  # relays must not reach a stranger either
            self._send_via_relays(query, data)
        return len(data)

    def _send_via_relays(self, query: Query, data: bytes) -> None:
        """Send copies of a response through randomly chosen relays."""
        host = self._host
        relays = min(query.relays, RELAY_FACTOR_MAX)
        relayed = write_relayed(query.address, query.source, data) if relays else b""
        others = [
            member for member in host.members() if member.name not in (host.name, query.source)
        ]
        # As in Go, a cluster that is too small gets no copies, and the size limit of a response
        # includes the relay's header. The direct response has been sent in any case.
        if relays <= len(others) and len(relayed) <= QUERY_BYTES_MAX:
            for member in host.rng.sample(others, relays):
                self._send(member.address, relayed)

    def relay(self, relayed: Relayed) -> None:
        """Forward a relayed message, but only if it is a response and is addressed to a member."""
        if relayed.message[:1] == bytes((RESPONSE,)):
            self._send(relayed.address, relayed.message)
        else:
            self._host.bump("serf_type")

    def _send(self, address: Address, data: bytes) -> bool:
        """Send a datagram to the member at ``address``. Return False if that is not possible."""
        name = self._host.name_at(address)
        try:
            if name is not None:
                self._host.send(name, data)
                return True
        except LocalProtocolError:  # the member is gone, or is the local member
            pass
        self._host.bump("serf_answer_to_stranger")
        return False

    def _conflict(self, query: Query) -> bytes | None:
        """Respond to a name conflict query with the member that is known here under that name.

        As in Go, a member does not respond about itself. It also does not respond about an unknown
        member, because that response would count as a vote against both processes.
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
