"""Graceful leave: notify members directly, wait for their acks, and then linger.

As in memberlist, a leave is gossiped as a dead message whose accuser is the member itself.
memberlist queues that message behind other updates, never gossips to members that have left, and
considers it delivered once it has been *sent* often enough. Here it has priority over other gossip,
and is also sent directly and retransmitted until it is acked. The member then lingers, so that
probes already in flight are still acked.

A leave always completes within ``leave_timeout``. A process that has lost a name conflict announces
nothing, because the name belongs to another process.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.events import Reason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Ack, Dead, Leave
from trio_gossip.engine._claims.origin import ClaimOrigin
from trio_gossip.engine._probe import Probe
from trio_gossip.engine.membership._records import with_state

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._probe import AckPath, ProbeTable
    from trio_gossip.engine.outputs import Token

TOLD_MAX: Final = 32
"""Maximum number of members that are notified directly of a leave. In a larger cluster, the others
learn of it by gossip.
"""


class LeaveNotice(Probe):
    """A leave message to one member, retransmitted until it is acked.

    ``changed`` is called whenever one of the attributes is set.

    Attributes:
        is_acked: True once the member has acked.
        is_gone: True once ICMP has reported the member's port closed. Retransmission continues, but
            the leave does not wait for this member.
    """

    def __init__(self, probes: ProbeTable, member: Member, changed: Callable[[], None]) -> None:
        super().__init__(probes, member.name, member.address)
        self._changed = changed
        self.is_acked = False
        self.is_gone = False

    def step(self) -> None:
        context = self._context
        sequence = self.ensure_sequence()
        if sequence is not None:
            message = Leave(sequence, context.me.member.incarnation, context.name)
            context.outbox.packet(self.address, self.name, message)
        self.wait(context.now + context.config.gossip_interval)

    def answered(self, path: AckPath) -> None:
        self.end()
        self.is_acked = True
        self._changed()

    def port_closed(self) -> None:
        self.is_gone = True
        self._changed()


class Leaving:
    """The state of this member's leave, and the handler of other members' leave messages."""

    def __init__(self, probes: ProbeTable, claims: Claims) -> None:
        self._context = probes.context
        self._probes = probes
        self._claims = claims
        self._tokens: list[Token] = []
        """Tokens of the commands that wait for the leave; empty if no leave is in progress."""
        self._notices: list[LeaveNotice] = []

    @property
    def _acks(self) -> int:
        return sum(goodbye.is_acked for goodbye in self._notices)

    def start(self, token: Token) -> None:
        """Start leaving, or wait for the leave in progress. ``token`` gets the number of acks."""
        context = self._context
        if context.leaving:
            if self._tokens:
                self._tokens.append(token)
            else:
                context.outbox.complete(token, self._acks)
            return
        context.leaving = True
        self._tokens = [token]
        # After a lost name conflict, peers would apply our leave to the member that owns the name.
        peers = [] if context.is_duplicate else context.peers(TOLD_MAX)
        self._notices = [LeaveNotice(self._probes, peer.member, self._changed) for peer in peers]
        mine = context.me.member
        context.table.replace(
            context.me, with_state(mine, MemberState.LEFT, mine.incarnation), now=context.now
        )
        context.members_changed()
        context.queue.membership.discard(mine.name)
        if not context.is_duplicate:
            goodbye = Dead(mine.incarnation, mine.name, mine.name)
            context.queue.own_leave.put(mine.name, context.codec.encode(goodbye))
            context.wake_gossip()
        context.timers.set(("leave_timeout", 0), context.now + context.config.leave_timeout)
        for notice in self._notices:
            notice.step()
        if not min(context.config.leave_acks, len(peers)):
            self.finish()

    def _changed(self) -> None:
        """Start the linger period once enough members have acked."""
        context = self._context
        there = sum(notice.is_acked or not notice.is_gone for notice in self._notices)
        if self._acks < min(context.config.leave_acks, there):
            return
        if ("leave_linger", 0) not in context.timers:
            context.timers.set(("leave_linger", 0), context.now + context.config.leave_linger)

    def finish(self) -> None:
        """Complete the leave in progress.

        This is called when the linger period ends, so that no probe of this member can still be in
        flight; when ``leave_timeout`` expires; or when this member joins again.
        """
        context = self._context
        context.timers.cancel(("leave_linger", 0))
        context.timers.cancel(("leave_timeout", 0))
        for goodbye in self._notices:
            goodbye.end()
        context.queue.own_leave.clear()
        tokens, self._tokens = self._tokens, []
        for token in tokens:
            context.outbox.complete(token, self._acks)

    def on_leave(self, message: Leave, source: Address) -> None:
        """Apply and ack another member's leave message."""
        goodbye = Dead(message.incarnation, message.name, message.name)
        self._claims.accusation(goodbye, ClaimOrigin(Reason.GOODBYE, source))
        self._context.reply(source, message.name, Ack(message.sequence))
