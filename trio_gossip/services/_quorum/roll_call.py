"""How a referee finds out that it has lost all other hosts, sooner than the failure detector.

The detector takes from ten seconds to minutes when most members vanish at once, because this member
may be the one that is cut off. For a referee that makes no difference: once no member of another
host has been within reach for longer than a lease, none of them serves.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip._model.members import MemberState

if TYPE_CHECKING:
    import random
    from collections.abc import Sequence

    from trio_gossip._model.members import Member

FIRST_CALL_PINGS_MAX: Final = 3
"""Maximum number of members that a referee pings at first, when it suspects one on another host.
Usually only that one is gone, and the first ack ends the check.
"""

CALL_PINGS_MAX: Final = 32
"""Maximum number of members that a referee pings at once while none responds. Each round draws
anew.
"""


class RollCall:
    """The pings to members of other hosts, from a sign of their loss until any of them responds.

    Args:
        silence: The seconds without an ack after which all of them are lost.
        pause: The seconds between two rounds of pings.
        rng: Chooses the members to ping.

    Attributes:
        peers: The active members on other hosts.
        is_isolated: Whether no probe of this member gets a response. It then suspects nobody.
    """

    def __init__(self, silence: float, pause: float, rng: random.Random) -> None:
        self.peers: Sequence[Member] = ()
        self.is_isolated = False
        self._silence = silence
        self._pause = pause
        self._rng = rng
        self._began_at = math.inf
        """When the running roll call began, or infinity if none runs."""
        self._pinged_at = -math.inf
        self._pings_max = FIRST_CALL_PINGS_MAX

    def set_peers(self, peers: Sequence[Member]) -> None:
        """Record the active members on other hosts."""
        # A member that has just appeared may hold a lease, although it has not been pinged yet.
        if {peer.name for peer in peers} - {peer.name for peer in self.peers}:
            self._began_at = math.inf
        self.peers = peers

    def acked(self, peer: Member) -> None:
        """End the roll call if a member of another host has responded."""
        if any(peer.name == remote.name for remote in self.peers):
            self._began_at = math.inf

    def advance(self, now: float, *, may_run: bool) -> None:
        """Begin a roll call if peers may be lost. It goes on even if that sign disappears."""
        if not (may_run and self.peers):
            self._began_at = math.inf
            return
        has_suspect = any(peer.state is MemberState.SUSPECT for peer in self.peers)
        if self._began_at == math.inf and (has_suspect or self.is_isolated):
            self._began_at = now
            self._pings_max = FIRST_CALL_PINGS_MAX

    @property
    def deadline(self) -> float:
        """Return when the next pings or the verdict are due."""
        if self._began_at == math.inf:
            return math.inf
        return min(self._pinged_at + self._pause, self._began_at + self._silence)

    def take_pings(self, now: float) -> list[Member]:
        if self._began_at == math.inf or now < self._pinged_at + self._pause:
            return []
        count = min(len(self.peers), self._pings_max)
        self._pings_max = CALL_PINGS_MAX
        self._pinged_at = now
        return self._rng.sample(self.peers, count)

    def lost(self, now: float) -> Sequence[Member]:
        """Return all peers if none has responded for the whole silence, and otherwise none."""
        return self.peers if now >= self._began_at + self._silence else ()
