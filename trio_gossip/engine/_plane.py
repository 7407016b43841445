"""The interface between anti-entropy and each replicated data set, called a *plane*."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip.codec.messages import Message

SUM_MASK: Final = 2**64 - 1
"""Mask for digests and their differences, which are integers modulo 2**64."""

MEMBERS: Final = 0
"""Code of the membership plane. Services choose codes greater than 0 for their planes."""

Ended: TypeAlias = Callable[[bool], None]
"""Callback for the result of a comparison: True if the two members' records differed. It is called
once for each response from the peer.
"""


class Plane(Protocol):
    """A replicated data set: the membership table, or the state of a service.

    A plane's digest is a sum of keyed hashes, one for each record, so the difference between two
    digests is the sum of the differences between their records. All members must have the same
    digest once they have received every update. The digest must therefore exclude anything on which
    members may disagree permanently, such as how long ago a record was dropped, or records that one
    member rejects.

    The planes of one member must use different hash keys, because their digests are added together.

    A plane may also have the attribute ``is_filling``. It is true while a transfer of all records
    is making progress. Anti-entropy then skips the plane, since a repair would double the work.
    """

    @property
    def code(self) -> int:
        """Return the plane's identifier, from 0 to 255. Members compare planes with equal codes."""
        ...

    @property
    def digest(self) -> int:
        """Return the digest, modulo 2**64. This must be cheap, because every ping reads it."""
        ...

    @property
    def changed_at(self) -> float:
        """Return the engine time at which the digest last changed."""
        ...

    def explain(self, difference: int) -> Sequence[Message]:
        """Return the records that account for a difference between two digests.

        Args:
            difference: The local digest minus the peer's digest, modulo 2**64. It is never 0.

        Returns:
            Messages for the peer, few enough to fit one or two packets. The result is empty if
            recent changes do not explain the difference, for example because the peer has the newer
            records.
        """
        ...

    def reconcile(self, peer: str, ended: Ended) -> None:
        """Find the records that differ from a peer's, and exchange them. There is no time limit.

        Args:
            peer: The name of an active member.
            ended: Called with the result. It is not called if the comparison's packets are lost.
        """
        ...


def total_of(planes: Sequence[Plane]) -> int:
    """Return the digest that a ping carries: the sum of all planes' digests, modulo 2**64."""
    total = 0
    for plane in planes:  # runs for every ping, and a generator would dominate the cost
        total += plane.digest
    return total & SUM_MASK
