"""Reporting the shared values that a member has replaced before it met the members that held them.

Only the writer knows which value it meant to replace. So a member that sees a value lose to another
member's write sends it on to that member, whichever of the two arrived first.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.services._state.lineage import NAMED_MAX
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.wire import encode_update

if TYPE_CHECKING:
    from trio_gossip.engine._service import Host
    from trio_gossip.services._state.records import Record
    from trio_gossip.services._state.slots import HeldRecord, RecordSlots

FORWARDED_MAX: Final = 16
"""Maximum number of replaced values that a member sends to their writers after a member has
appeared. Further ones are not reported.
"""

FORWARDERS: Final = 16
"""Number of members, on average, that send a writer the value that all of them held before."""

FORWARD_SECONDS: Final = 1.0
"""Seconds until a replaced value is sent. Its sender and the writer must know each other by then,
and a write can spread faster than that news.
"""


class Conflicts:
    """The reports of one member.

    Attributes:
        deadline: The engine time at which :meth:`forward` is due.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self._appeared: dict[str, int] = {}
        """For each active peer, the arrival number of the last record that came before it."""
        self._latest_appearance = 0
        """That number for the peer that appeared last."""
        self._forwards_left = 0
        """How many more replaced values may be sent, until the next peer appears."""
        self._reports = 0
        """The number of warnings since a peer last appeared."""
        self._to_forward: dict[str, Record] = {}
        self.deadline = math.inf

    def counted(self, name: str, is_active: bool, last_arrival: int) -> None:
        """Handle a member that has become active or inactive, after a record's arrival number."""
        if not is_active:
            self._appeared.pop(name, None)
        elif name != self._host.name:
            self._latest_appearance = last_arrival
            self._appeared[name] = self._latest_appearance
            self._forwards_left = FORWARDED_MAX
            self._reports = 0

    def lost(self, record: Record, held: HeldRecord) -> None:
        """Handle a received value that is older than the one in its slot."""
        host = self._host
        if not _are_rivals(record, held.record):
            return
        met_at = self._appeared.get(record.writer, self._latest_appearance)
        if held.arrival > met_at:
            # The winner came after the loser's writer was known. Members that know each other
            # overwrite each other's values all the time, so there is nothing to report.
            if record.writer not in self._appeared:
                # ``met_at`` was an estimate. It may be higher when another copy of the loser
                # arrives, which must not be reported either.
                held.replaced = max(held.replaced, record.stamp)
        elif record.stamp > held.replaced:  # only a local write can have so low a ``replaced``
            held.replaced = record.stamp
            self._report(record)
        elif held.record.writer != host.name:
            self._queue(record)  # only the winner's writer can tell whether it knew this value

    def _report(self, replaced: Record) -> None:
        """Warn that a local write has replaced a value that this member had not seen."""
        self._host.bump("state_replaced_unseen")
        self._reports += 1
        # Remarks are throttled by their topic, so only the first keys get one each.
        topic = f"replaced {replaced.key}" if self._reports < NAMED_MAX else "replaced"
        self._host.remark(
            topic,
            f"this member wrote the shared key {replaced.key!r} before it had met the members"
            f" that held a value from {replaced.writer}, and has replaced that value; to have a"
            " default, pass default= when reading",
        )

    def won(self, record: Record, held: HeldRecord) -> None:
        """Handle a received value that is about to replace the one in its slot."""
        host = self._host
        loser = held.record
        if not self._forwards_left:
            return
        if held.arrival > self._appeared.get(record.writer, held.arrival):
            return  # the loser came after the winner's writer was known: an ordinary overwrite
        if not _are_rivals(record, loser):
            return
        # Every member may hold the loser, so in a large cluster only its writer and a sample of
        # the others send it. In a small one every draw would succeed, so none is made.
        is_chosen = loser.writer == host.name or host.active <= FORWARDERS
        if is_chosen or host.rng.randrange(host.active) < FORWARDERS:
            self._queue(loser)

    def _queue(self, record: Record) -> None:
        has_room = self._forwards_left > 0 and len(self._to_forward) < FORWARDED_MAX
        if has_room and record.key not in self._to_forward:
            self._forwards_left -= 1
            self._to_forward[record.key] = record
            self.deadline = min(self.deadline, self._host.now + FORWARD_SECONDS)

    def forward(self, slots: RecordSlots) -> None:
        """Send each replaced value to the writer of the value that its key has now."""
        records = self._to_forward
        self._to_forward = {}
        self.deadline = math.inf
        for key, record in records.items():
            winner = slots.get(("", key))
            if winner is None or not winner.is_live:
                continue  # the key has been deleted meanwhile
            if winner.writer not in self._appeared:
                continue  # its writer is not active, or is this member
            payload = encode_update(Scope.SHARED, record)
            if len(payload) <= self._host.room:  # it travels in one datagram
                self._host.send(winner.writer, payload)


def _are_rivals(one: Record, other: Record) -> bool:
    """Return whether two records have different values, and come from different processes."""
    return one.value != other.value and (one.writer, one.gen) != (other.writer, other.gen)
