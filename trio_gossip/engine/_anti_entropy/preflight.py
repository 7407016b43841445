"""Exchanges where nobody can refuse one: first a look at what is known there, which tells nothing.

A peer that has taken our table holds it for good, and passes it on: our name, which somebody else
may have, and members of ours that are strangers to it. And one that does not want us answers all
the same, as it looks at our table last. So a joining member looks once more whether it was taken,
and believes nothing before.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from trio_gossip._model.errors import (
    NameHeldError,
    NameTakenError,
    PeerUnreachableError,
    RemoteProtocolError,
)
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import SyncEnd, SyncMembers, SyncOpen
from trio_gossip.engine._anti_entropy.push_pull import PUSH_PULL, TableSender
from trio_gossip.engine._streams.exchanges import Session, describe, refusal_name
from trio_gossip.engine.membership._records import STATE_BY_NUMBER

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip.codec.messages import Frame, Record, Refusal
    from trio_gossip.engine._anti_entropy.push_pull import PushPull, Synced, TableReader
    from trio_gossip.engine._claims.admission import Admission
    from trio_gossip.engine._claims.conflicts import NameCheck
    from trio_gossip.engine._claims.refutation import Refutation
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._streams.exchanges import Exchange, Streams
    from trio_gossip.engine.outputs import ExchangeId

AGAIN: Final = 0.2
"""Seconds between two looks whether we were taken: a peer merges our table after its answer."""

LOOKS: Final = 5
"""So many looks in vain, and the peer does not take us."""

Seen: TypeAlias = "Callable[[Exchange, list[Record], Exception | None], None]"
"""Called with the table that was seen, or with why there is none."""


class _Look(Session):
    """Sends a table, mostly an empty one, and reads the answer without believing it."""

    def __init__(
        self, streams: Streams, sender: TableSender, reader: TableReader, seen: Seen
    ) -> None:
        self._streams = streams
        self._sender = sender
        self._reader = reader
        self._seen = seen

    def opened(self, exchange: Exchange) -> None:
        self.writable(exchange)

    def writable(self, exchange: Exchange) -> None:
        frame = self._sender.next_frame()
        self._streams.send(exchange, frame, more=not isinstance(frame, SyncEnd))

    def frame(self, exchange: Exchange, frame: Frame) -> None:
        if isinstance(frame, SyncEnd):
            exchange.state = frame.state
            self._streams.close(exchange)
            self._seen(exchange, self._reader.records, None)
        elif isinstance(frame, SyncMembers):
            if not self._reader.add(frame):
                self._streams.close(exchange)
                text = f"{exchange.address} has too many members"
                self._seen(exchange, [], RemoteProtocolError(text))
        elif not isinstance(frame, SyncOpen):
            self._streams.unexpected(exchange, frame)

    def refused(self, exchange: Exchange, refusal: Refusal) -> None:
        reason = refusal_name(refusal.reason)
        text = f"{exchange.address} refused us ({reason}): {refusal.text}"
        self._seen(exchange, [], RemoteProtocolError(text))

    def failed(self, exchange: Exchange, failure: DialFailure) -> None:
        if failure is DialFailure.ENDED and not exchange.detail:
            exchange.detail = "without an answer: does it have another label, or other keys?"
        text = f"{exchange.address}: {describe(exchange, failure)}"
        self._seen(exchange, [], PeerUnreachableError(text))


class JoinPreflight:
    """Opens exchanges in the place of :class:`PushPull`."""

    def __init__(
        self,
        context: Context,
        push_pull: PushPull,
        admission: Admission,
        refutation: Refutation,
        name_check: NameCheck,
    ) -> None:
        self._context = context
        self._push_pull = push_pull
        self._admission = admission
        self._refutation = refutation
        self._name_check = name_check
        self.streams = push_pull.streams
        self._waiting: dict[int, Callable[[], object]] = {}
        self._last = 0

    def open(
        self, address: Address, peer_name: str | None, *, joining: bool, done: Synced
    ) -> ExchangeId:
        """Look at whoever is at ``address``, and exchange tables if nothing speaks against it;
        returns the id of the look.
        """

        def fail(error: Exception) -> None:
            self._context.counters.increment("look_refused")
            done(0, error, None)

        def seen(look: Exchange, records: list[Record], error: Exception | None) -> None:
            fault = error or self._error(address, records, joining=joining)
            if fault is not None:
                fail(fault)
                return
            mine = self._context.me.member
            held = next((each for each in records if each.name == mine.name), None)
            if held is not None and held.address != mine.address and not _has_left(held):
                self._name_check.ask(held, partial(elsewhere, held))
                return
            if held is not None and (held.incarnation, held.state) > (mine.incarnation, 0):
                self._refutation.bid(held.incarnation + 1)
            if joining:
                table = self._push_pull.table_sender(True, PUSH_PULL, answer=False)
                self._look(address, peer_name, shown, table, after=look)
            else:
                self._push_pull.open(address, peer_name, done=done)

        def shown(telling: Exchange, _: list[Record], error: Exception | None) -> None:
            if error is None:
                self._join(telling, done)
            else:
                fail(error)

        def elsewhere(held: Record, is_taken: bool) -> None:
            if is_taken:
                self._refutation.met(held.address)
                text = f"the name {held.name} is taken by the process at {held.address}"
                fail(NameTakenError(f"{address}: {text}"))
            else:
                text = f"{held.name} was at {held.address}, and stays there for half a minute"
                fail(NameHeldError(f"{address}: {text}"))

        return self._look(address, peer_name, seen)

    def _look(
        self,
        address: Address,
        peer_name: str | None,
        seen: Seen,
        table: TableSender | None = None,
        *,
        after: Exchange | None = None,
    ) -> ExchangeId:
        empty = TableSender(SyncOpen("", address, joining=False), (), 1, b"")
        session = _Look(self.streams, table or empty, self._push_pull.reader(), seen)
        patience = self._context.config.stream_timeout
        look = self.streams.dial(session, address, peer_name, patience)
        commands = self._context.outbox.commands
        for token, exchange in commands.items():
            if after is not None and exchange == after.id:
                commands[token] = look  # giving up the join ends this one
        return look

    def _error(self, address: Address, records: list[Record], *, joining: bool) -> Exception | None:
        """Why we must not tell a peer of us."""
        stranger = self._push_pull.cluster_error(str(address), records, b"", invited=joining)
        if stranger is not None:
            return RemoteProtocolError(f"{address}: {stranger}")
        for record in records:
            if _active(record) and not self._admission.compatible(record.versions):
                text = self._push_pull.difference(record.name, record.versions)
                return RemoteProtocolError(f"{address}: {text}")
        return None

    def _join(self, before: Exchange, done: Synced, looks: int = 1) -> None:
        """A peer has our table. Once it knows us we believe what it says."""

        def seen(exchange: Exchange, records: list[Record], error: Exception | None) -> None:
            if any(each.name == self._context.name for each in records):
                there = (each.name for each in records if each.address == exchange.address)
                found = len(records) - 1, None, next(there, None)  # without us
                self._push_pull.merge.start(exchange, "", records, lambda: done(*found))
            elif error is not None or looks == LOOKS:
                text = f"{before.address} does not take us: the rules there refuse this member"
                done(0, error or RemoteProtocolError(text), None)
            else:
                self._last += 1
                self._waiting[self._last] = partial(self._join, exchange, done, looks + 1)
                self._context.timers.set(("look", self._last), self._context.now + AGAIN)

        self._look(before.address, before.peer_name, seen, after=before)

    def timeout(self, number: int) -> None:
        """Timer: look again."""
        self._waiting.pop(number)()


def _active(record: Record) -> bool:
    return STATE_BY_NUMBER[record.state].is_active


def _has_left(record: Record) -> bool:
    return STATE_BY_NUMBER[record.state] is MemberState.LEFT
