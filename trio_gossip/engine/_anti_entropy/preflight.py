"""Preflight checks for joins on memberlist's protocol, where a push/pull cannot be refused.

A peer that receives our table merges it irreversibly and gossips it. That does harm if another
process has our name, or if the peer belongs to a different cluster. So a join or rejoin starts with
a *peek*: an exchange that sends an empty table, and reads the peer's table without merging it.

A peer that rejects us still responds with its table, because it examines ours last. So after
sending its table, a joining member peeks again to see whether it was admitted. It merges nothing
until the peer's table lists it.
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
from trio_gossip._model.refusals import NAME_TAKEN, refusal_error, refusal_name
from trio_gossip.codec.messages import SyncEnd, SyncMembers, SyncOpen
from trio_gossip.engine._anti_entropy.session_host import PUSH_PULL
from trio_gossip.engine._anti_entropy.tables import TableSender
from trio_gossip.engine._streams.exchanges import Session, describe
from trio_gossip.engine.membership._records import STATE_BY_NUMBER

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip.codec.messages import Frame, Record, Refusal
    from trio_gossip.engine._anti_entropy.push_pull import PushPull
    from trio_gossip.engine._anti_entropy.sessions import SyncCallback
    from trio_gossip.engine._anti_entropy.tables import TableReader
    from trio_gossip.engine._claims.admission import Admission
    from trio_gossip.engine._claims.conflicts import NameCheck
    from trio_gossip.engine._claims.refutation import Refutation
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._streams.exchanges import Exchange, Streams
    from trio_gossip.engine.outputs import ExchangeId

ADMISSION_CHECK_INTERVAL: Final = 0.2
"""Seconds between peeks that check for admission. A peer merges our table only after it has
responded.
"""

ADMISSION_CHECKS: Final = 5
"""Number of peeks that do not list this member before the join counts as rejected."""

PeekCallback: TypeAlias = "Callable[[Exchange, list[Record], Exception | None], None]"
"""Callback for the end of a peek, with the peer's table or the error that prevented reading it."""


class _Peek(Session):
    """A session that sends a table, usually empty, and reads the peer's without merging it."""

    def __init__(
        self, streams: Streams, sender: TableSender, reader: TableReader, on_table: PeekCallback
    ) -> None:
        self._streams = streams
        self._sender = sender
        self._reader = reader
        self._on_table = on_table

    def opened(self, exchange: Exchange) -> None:
        self.writable(exchange)

    def writable(self, exchange: Exchange) -> None:
        frames = self._sender.next_frames()
        self._streams.send(exchange, *frames, more=not isinstance(frames[-1], SyncEnd))

    def frame(self, exchange: Exchange, frame: Frame) -> None:
        if isinstance(frame, SyncEnd):
            exchange.state = frame.state
            self._streams.close(exchange)
            self._on_table(exchange, self._reader.records, None)
        elif isinstance(frame, SyncMembers):
            if not self._reader.add(frame):
                self._streams.close(exchange)
                text = f"{exchange.address} lists more members than members_max allows"
                self._on_table(exchange, [], RemoteProtocolError(text))
        elif not isinstance(frame, SyncOpen):
            self._streams.unexpected(exchange, frame)

    def refused(self, exchange: Exchange, refusal: Refusal) -> None:
        reason = refusal_name(refusal.reason)
        text = f"{exchange.address} refused us ({reason}): {refusal.text}"
        self._on_table(exchange, [], refusal_error(text, refusal.reason, refusal.text))

    def failed(self, exchange: Exchange, failure: DialFailure) -> None:
        if failure is DialFailure.ENDED and not exchange.detail:
            exchange.detail = "no response: check that it uses the same label and keys"
        text = f"{exchange.address}: {describe(exchange, failure)}"
        self._on_table(exchange, [], PeerUnreachableError(text))


class JoinPreflight:
    """A replacement for :meth:`PushPull.open` that checks the peer's table before sending ours."""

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
        self, address: Address, peer_name: str | None, *, joining: bool, done: SyncCallback
    ) -> ExchangeId:
        """Peek at the table at ``address``, and exchange tables if it passes the checks.

        Return the exchange id of the first peek.
        """

        def fail(error: Exception) -> None:
            self._context.counters.increment("look_refused")
            done(0, error, None)

        def on_table(peek: Exchange, records: list[Record], error: Exception | None) -> None:
            """Check the peeked table and its record of our name, then fail or go on."""
            problem = error or self._error(address, records, joining=joining)
            if problem is not None:
                fail(problem)
                return
            local = self._context.me.member
            held = next((record for record in records if record.name == local.name), None)
            if held is not None and held.address != local.address and not _has_left(held):
                # The peer lists our name at another address. The join fails either way, but a probe
                # tells whether a live process has the name, or whether it will be released.
                self._name_check.ask(held, partial(on_name_checked, held))
                return
            if (
                held is not None
                and (held.incarnation, held.state) > (local.incarnation, 0)
                # A refutation would undo a leave that has begun during the peek.
                and not self._context.leaving
            ):
                # The peer lists us at a higher incarnation, or at ours as not alive (state 0 is
                # alive). It would ignore our claim as stale.
                self._refutation.raise_incarnation(held.incarnation + 1)
            if joining:
                # Send our table, but merge nothing until the peer has admitted us.
                table = self._push_pull.table_sender(True, PUSH_PULL, answer=False)
                self._peek(address, peer_name, on_sent, table, after=peek)
            else:
                self._push_pull.open(address, peer_name, done=done)

        def on_sent(exchange: Exchange, _: list[Record], error: Exception | None) -> None:
            if error is None:
                self._await_admission(exchange, done)
            else:
                fail(error)

        def on_name_checked(held: Record, is_taken: bool) -> None:
            if is_taken:
                self._refutation.met(held.address)
                text = f"the name {held.name}{NAME_TAKEN}{held.address}"
                fail(NameTakenError(f"{address}: {text}"))
            else:
                text = (
                    f"the name {held.name} is still registered at {held.address},"
                    " and is released in about half a minute"
                )
                fail(NameHeldError(f"{address}: {text}"))

        return self._peek(address, peer_name, on_table)

    def _peek(
        self,
        address: Address,
        peer_name: str | None,
        on_table: PeekCallback,
        table: TableSender | None = None,
        *,
        after: Exchange | None = None,
    ) -> ExchangeId:
        empty = TableSender(SyncOpen("", address, joining=False), (), 1, b"")
        session = _Peek(self.streams, table or empty, self._push_pull.reader(), on_table)
        timeout = self._context.config.stream_timeout
        peek = self.streams.dial(session, address, peer_name, timeout)
        commands = self._context.outbox.commands
        for token, exchange in commands.items():
            if after is not None and exchange == after.id:
                commands[token] = peek  # Cancelling the join must now cancel this exchange.
        return peek

    def _error(self, address: Address, records: list[Record], *, joining: bool) -> Exception | None:
        """Return the error that forbids sending our table to this peer, or None."""
        mismatch = self._push_pull.cluster_error(str(address), records, b"", invited=joining)
        if mismatch is not None:
            return RemoteProtocolError(f"{address}: {mismatch}")
        for record in records:
            if _active(record) and not self._admission.compatible(record.versions):
                text = self._push_pull.describe_versions(record.name, record.versions)
                return RemoteProtocolError(f"{address}: {text}")
        return None

    def _await_admission(self, before: Exchange, done: SyncCallback, peeks: int = 1) -> None:
        """Peek at a peer that has received our table, and merge its table once that lists us."""

        def on_table(exchange: Exchange, records: list[Record], error: Exception | None) -> None:
            if any(record.name == self._context.name for record in records):
                names = (record.name for record in records if record.address == exchange.address)
                found = len(records) - 1, None, next(names, None)  # The count excludes this member.
                self._push_pull.merge.start(exchange, "", records, lambda: done(*found))
            elif error is not None or peeks == ADMISSION_CHECKS:
                text = f"{before.address} did not admit this member: check its admission rules"
                done(0, error or RemoteProtocolError(text), None)
            else:
                self._last += 1
                self._waiting[self._last] = partial(
                    self._await_admission, exchange, done, peeks + 1
                )
                self._context.timers.set(
                    ("look", self._last), self._context.now + ADMISSION_CHECK_INTERVAL
                )

        self._peek(before.address, before.peer_name, on_table, after=before)

    def timeout(self, number: int) -> None:
        """Handle the timer: repeat the peek that checks for admission."""
        self._waiting.pop(number)()


def _active(record: Record) -> bool:
    return STATE_BY_NUMBER[record.state].is_active


def _has_left(record: Record) -> bool:
    return STATE_BY_NUMBER[record.state] is MemberState.LEFT
