"""Reporting the shared values that a member has replaced before it met the members that held them.

Only the writer knows which value it meant to replace. So a member that sees a value lose to another
member's write sends it on to that member.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.wire import encode_update

if TYPE_CHECKING:
    from trio_gossip.services._state.records import Record
    from trio_gossip.services._state.slots import Held, Slots
    from trio_gossip.services.base import Host

FORWARDED_MAX: Final = 16
"""Maximum number of replaced values that a member sends to their writers after a member has
appeared. Further ones are not reported.
"""


class Conflicts:
    """The reports of one member, whose shared keys are in ``slots``."""

    def __init__(self, host: Host, slots: Slots) -> None:
        self._host, self._slots = host, slots
        self._appeared: dict[str, int] = {}
        """For each active member, the number of the last record that arrived before it."""
        self._latest = self._forwards = 0

    def counted(self, name: str, is_active: bool) -> None:
        """Handle a member that has become active or inactive."""
        if not is_active:
            self._appeared.pop(name, None)
        elif name != self._host.name:
            self._appeared[name] = self._latest = self._slots.last
            self._forwards = FORWARDED_MAX

    def lost(self, record: Record, held: Held) -> None:
        """Handle a received value that is older than the one in its slot."""
        host, winner = self._host, held.record
        is_same = record.value == winner.value or record.dot[:2] == winner.dot[:2]
        # Members that know each other overwrite each other's values all the time.
        if is_same or held.arrival > self._appeared.get(record.writer, self._latest):
            return
        if record.stamp > held.replaced:
            held.replaced = record.stamp
            host.bump("state_replaced_unseen")
            host.remark(
                "replaced unseen",
                f"this member wrote the shared key {record.key!r} before it had met the members"
                f" that held a value from {record.writer}, and has replaced that value; to have a"
                " default, pass default= when reading",
            )
        elif self._forwards and winner.writer in self._appeared:
            self._forwards -= 1
            if len(payload := encode_update(Scope.SHARED, record)) <= host.room:
                host.send(winner.writer, payload)
