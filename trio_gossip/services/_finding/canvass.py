"""Which peers a member asks whether they are established, and which answers settle the question.

A peer is *established* once it has found its cluster or founded one. ``_runtime/finding/``
has the call that asks it.
"""

from __future__ import annotations

from collections import deque
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, Self

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from trio_gossip._model.members import Member

ESTABLISHED: Final = "trio-gossip established"
"""Name of the built-in RPC handler that says whether a member has found or founded its cluster."""

PEERS_ASKED: Final = 3
"""Number of its oldest peers that a refused or joining member asks whether they are established.
In a wait for DNS, the next oldest replaces each peer that cannot vouch for the seed.
"""


class Answer(Enum):
    """What a member has learnt by asking one peer."""

    ESTABLISHED = auto()
    NOT_ESTABLISHED = auto()
    """The peer has said so, or has given no response."""
    ABSTAINS = auto()
    """The peer cannot vouch for the seed that the question names."""
    LEAVING = auto()


class Canvass:
    """One question to the oldest of some peers.

    Attributes:
        first: The peers to ask at once.
        verdict: The sufficient answer that a peer has given, or None.
    """

    def __init__(self, peers: Iterable[Member], sufficient: Collection[Answer]) -> None:
        oldest_first = sorted(peers, key=lambda peer: peer.life)
        self.first = oldest_first[:PEERS_ASKED]
        self.verdict: Answer | None = None
        self._unasked = deque(oldest_first[PEERS_ASKED:])
        self._sufficient = sufficient

    @classmethod
    def for_readiness(cls, local: Member, members: Iterable[Member]) -> Self:
        """Return the question whether this member is part of a working cluster."""
        peers = [member for member in members if member.name != local.name]
        return cls(peers, {Answer.ESTABLISHED})

    @classmethod
    def for_start(cls, local: Member, members: Iterable[Member]) -> Self:
        """Return the question whether a start may stop waiting for its other seeds.

        An older peer that is established has done that wait. One that is leaving needs this
        member's program now, to hand its replicas over. A younger peer proves nothing, because it
        may have joined only this member.
        """
        elders = [member for member in members if member.life < local.life]
        return cls(elders, {Answer.ESTABLISHED, Answer.LEAVING})

    @property
    def is_settled(self) -> bool:
        """Return whether a peer has given a sufficient answer."""
        return self.verdict is not None

    def record(self, answer: Answer) -> Member | None:
        """Record an answer, and return the peer to ask in place of one that abstains."""
        if answer in self._sufficient:
            self.verdict = answer
        # In a reload, other programs of the host may be older than the old workers.
        if answer is Answer.ABSTAINS and self._unasked:
            return self._unasked.popleft()
        return None
