"""How long a member waits for a peer that does not confirm its expiring keys."""

from __future__ import annotations

import math
from enum import Enum, auto


class PeerStanding(Enum):
    """Whether a flush has to wait for a peer."""

    SETTLED = auto()
    """It has a connection, and has confirmed all that it was asked to."""
    AWAITED = auto()
    """It has yet to accept a connection, or to confirm a mark."""
    SKIPPED = auto()
    """It was awaited for too long. No flush waits for it until it responds."""


class Patience:
    """The standing of one process of a peer, which outlasts the connections to it.

    The failure detector does not end this wait if only TCP is blocked, or only the direct link is
    cut: the peer then stays alive.

    Args:
        now: The time at which the first connection is dialled.
    """

    def __init__(self, now: float) -> None:
        self.standing = PeerStanding.AWAITED
        self._since = now

    @property
    def awaited_since(self) -> float:
        """Return since when the peer is awaited without progress, or infinity if it is not."""
        return self._since if self.standing is PeerStanding.AWAITED else math.inf

    def expect(self, now: float) -> None:
        """Record that the peer owes a response. A wait that has begun goes on."""
        if self.standing is PeerStanding.SETTLED:
            self.renew(now)

    def accepted(self, now: float) -> None:
        """Record that the peer has accepted a connection, and still owes a confirmation."""
        # A wait that has begun goes on, or connections that break again and again would prolong
        # it without end.
        if self.standing is PeerStanding.SKIPPED:
            self.renew(now)

    def renew(self, now: float) -> None:
        """Start the wait anew, because the peer has made progress but owes more."""
        self.standing = PeerStanding.AWAITED
        self._since = now

    def forgive(self, now: float) -> None:
        """Forget for how long the peer has been silent. It still owes what it owed."""
        if self.standing is not PeerStanding.SETTLED:
            self.renew(now)

    def settle(self) -> None:
        """Record that the peer owes nothing."""
        self.standing = PeerStanding.SETTLED

    def give_up(self) -> None:
        """Skip the peer until it responds."""
        self.standing = PeerStanding.SKIPPED
