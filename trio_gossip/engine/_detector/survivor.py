"""The only survivor: how a member tells that all other processes have ended.

In Lifeguard, an unconfirmed suspicion gets the longest timeout, and only responses lower the health
score. A member whose peers have all crashed gets neither confirmations nor responses, so it would
wait as if it were cut off. But the peers' hosts give four signs of a crash. All are needed, because
each rules out a fault that can show the other three:

- Every peer's host refuses connections. A hung process or a vanished host does not.
- The neighbours' lifelines were closed in an orderly way. A firewall drops or resets them.
- ICMP reports a closed UDP port. A stopped TCP proxy closes none.
- No lifeline is left. A stopped proxy in front of the peers spares those that they have dialled.

A stopped proxy that carried UDP and TCP in both directions shows all four. Without lifelines, as
with ``kernel_evidence=False``, the second sign never appears.

The signs are incomplete without ICMP errors, as on gVisor, or if the peers hang before they crash,
and often if many crash milliseconds apart. The survivor then waits for the full timeout.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection

    from trio_gossip._model.members import Member
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._detector.lifelines import Lifelines


class PeersFate(Enum):
    """The conclusion that a member can draw by itself about all its peers."""

    UNKNOWN = auto()
    """Nothing points to a crash, so the usual timeouts apply."""
    POSSIBLY_ENDED = auto()
    """A lifeline was closed and a connection refused, but other signs are missing. A proxy could be
    the cause, but this member's own stalls could not.
    """
    ENDED = auto()
    """All signs agree, so nobody is left to confirm a suspicion."""


class LoneSurvivor:
    """The signs of crashes that this member has seen since any peer last responded."""

    def __init__(self, context: Context, lifelines: Lifelines) -> None:
        self._context = context
        self._lifelines = lifelines
        self._closed_lifelines: dict[str, int] = {}
        """The incarnation of each peer when its host closed a lifeline, by name."""
        self._has_seen_closed_port = False
        self._responses = context.guard.responses
        """The number of responses that had arrived before these signs."""

    def on_lifeline_closed(self, peer: Member) -> None:
        """Record that a peer's host closed a lifeline in an orderly way, and no ack followed."""
        self._discard_outlived_signs()
        # Drop reaped members, so that the table's limit bounds this record too.
        self._closed_lifelines = {
            name: incarnation
            for name, incarnation in self._closed_lifelines.items()
            if self._context.table.get(name) is not None
        }
        self._closed_lifelines[peer.name] = peer.incarnation

    def on_port_closed(self, peer: Member) -> None:
        """Record that ICMP has reported a peer's UDP port as closed."""
        if not peer.is_active:
            return  # a failed member still gets gossip, but its port says nothing about the others
        if self._context.paths.may_lack_datagrams(peer.name):
            return  # its datagrams were rejected even while it was running
        self._discard_outlived_signs()
        self._has_seen_closed_port = True

    def _discard_outlived_signs(self) -> None:
        """Discard all signs if some peer has responded since."""
        if self._responses != self._context.guard.responses:
            self._responses = self._context.guard.responses
            self._closed_lifelines.clear()
            self._has_seen_closed_port = False

    def judge(self, refusing: Collection[Member]) -> PeersFate:
        """Return the peers' fate, once all of them are suspects.

        Args:
            refusing: The peers whose hosts have refused a connection from this member.
        """
        self._discard_outlived_signs()
        config = self._context.config
        peers = self._context.table.active - 1
        if not refusing:
            return PeersFate.UNKNOWN  # silence may be this member's own fault
        if not self._closed_lifelines:
            return PeersFate.UNKNOWN  # a firewall refuses connections too

        if config.quorum:
            return PeersFate.POSSIBLY_ENDED  # the lease decides who may go on alone
        if len(refusing) < peers:
            return PeersFate.POSSIBLY_ENDED  # the others may be paused or out of reach
        if not self._has_seen_closed_port:
            return PeersFate.POSSIBLY_ENDED  # a TCP proxy may have stopped
        if self._lifelines.is_any_held:
            return PeersFate.POSSIBLY_ENDED  # a process still holds the other end
        # Only the nearest successors and predecessors on the ring had lifelines with this member.
        neighbours = min(peers, 2 * config.lifelines)
        # A peer that has raised its incarnation was running after its lifeline closed.
        closed = sum(self._closed_lifelines.get(peer.name) == peer.incarnation for peer in refusing)
        if closed < neighbours:
            return PeersFate.POSSIBLY_ENDED  # a firewall may have reset the other lifelines
        return PeersFate.ENDED
