"""Saying goodbye so that it is heard: told directly, acknowledged, then a while of lingering."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.events import Reason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Ack, Dead, Leave
from trio_gossip.engine._claims.origin import Origin
from trio_gossip.engine._probe import Probe
from trio_gossip.engine.membership._records import with_state

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._probe import ProbeTable, Way
    from trio_gossip.engine.outputs import Token

TOLD_MAX: Final = 32
"""Members told directly that this one leaves; in larger clusters gossip tells the others."""


class Goodbye(Probe):
    """Tells one member, again and again until it has heard. ``changed`` hears of the attributes.

    Attributes:
        is_heard: whether it has acknowledged.
        is_gone: whether its host says that it is not there; it is told on, but not waited for.
    """

    def __init__(self, askings: ProbeTable, member: Member, changed: Callable[[], None]) -> None:
        super().__init__(askings, member.name, member.address)
        self._changed = changed
        self.is_heard = self.is_gone = False

    def step(self) -> None:
        node, sequence = self._node, self.number()
        if sequence is not None:
            message = Leave(sequence, node.me.member.incarnation, node.name)
            node.outbox.packet(self.address, self.name, message)
        self.wait(node.now + node.config.gossip_interval)

    def answered(self, way: Way) -> None:
        self.end()
        self.is_heard = True
        self._changed()

    def port_closed(self) -> None:
        self.is_gone = True
        self._changed()


class Leaving:
    """Runs one goodbye. memberlist queues it behind other news, never gossips to members that have
    left, and counts it as told when it was *sent* often enough.
    """

    def __init__(self, askings: ProbeTable, claims: Claims) -> None:
        self._node = askings.node
        self._askings = askings
        self._claims = claims
        self._tokens: list[Token] = []
        """The commands that wait; none when no leave is under way."""
        self._goodbyes: list[Goodbye] = []

    @property
    def _heard(self) -> int:
        return sum(goodbye.is_heard for goodbye in self._goodbyes)

    def start(self, token: Token) -> None:
        """Leave, or wait for the leave that is under way."""
        node = self._node
        if node.leaving:
            if self._tokens:
                self._tokens.append(token)
            else:
                node.outbox.complete(token, self._heard)
            return
        node.leaving = True
        self._tokens = [token]
        # The others would take the goodbye of a twin for that of the member that has the name.
        peers = [] if node.is_twin else node.peers(TOLD_MAX)
        self._goodbyes = [Goodbye(self._askings, each.member, self._changed) for each in peers]
        mine = node.me.member
        node.table.replace(
            node.me, with_state(mine, MemberState.LEFT, mine.incarnation), now=node.now
        )
        node.members_changed()
        node.queue.membership.discard(mine.name)
        if not node.is_twin:
            goodbye = Dead(mine.incarnation, mine.name, mine.name)
            node.queue.urgent.put(mine.name, node.codec.encode(goodbye))
            node.wake_gossip()
        node.timers.set(("leave_timeout", 0), node.now + node.config.leave_timeout)
        for each in self._goodbyes:
            each.step()
        if not min(node.config.leave_acks, len(peers)):
            self.finish()

    def _changed(self) -> None:
        """Linger as soon as enough members have heard it."""
        node = self._node
        there = sum(each.is_heard or not each.is_gone for each in self._goodbyes)
        if self._heard < min(node.config.leave_acks, there):
            return
        if ("leave_linger", 0) not in node.timers:
            node.timers.set(("leave_linger", 0), node.now + node.config.leave_linger)

    def finish(self) -> None:
        """End the leave that is under way: nobody can be in the middle of probing us any more, it
        has taken as long as it may, or this member joins again.
        """
        node = self._node
        node.timers.cancel(("leave_linger", 0))
        node.timers.cancel(("leave_timeout", 0))
        for goodbye in self._goodbyes:
            goodbye.end()
        node.queue.urgent.clear()
        tokens, self._tokens = self._tokens, []
        for token in tokens:
            node.outbox.complete(token, self._heard)

    def on_leave(self, message: Leave, source: Address) -> None:
        """Another member tells us that it leaves."""
        goodbye = Dead(message.incarnation, message.name, message.name)
        self._claims.accusation(goodbye, Origin(Reason.GOODBYE, source))
        self._node.answer(source, message.name, Ack(message.sequence))
