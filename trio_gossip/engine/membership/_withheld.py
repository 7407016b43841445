"""The failures that a member with the setting ``quorum`` keeps from its peers.

A member without a lease is probably the one that is cut off. If it spread its verdicts when the
network heals, the side with the quorum would take its own members for failed, and start their jobs
a second time. So only the accused is told. Others get at most a suspicion, which can be refuted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip._model.members import Member


class WithheldFailures:
    """The decision whether a member's failure may be reported as one.

    Attributes:
        lacks_lease: Whether all failures are withheld. It is never true without the setting.
    """

    __slots__ = ("_accused_in_lapse", "lacks_lease")

    def __init__(self) -> None:
        self.lacks_lease = False
        self._accused_in_lapse: dict[str, int] = {}
        """The incarnation of each member that was accused when the lease returned, by name. The
        table bounds its size.
        """

    def begin_lapse(self) -> None:
        """Withhold all failures."""
        self.lacks_lease = True

    def end_lapse(self, accused: Iterable[Member]) -> None:
        """Withhold only the failures of the ``accused``, each until it has refuted.

        The lease returns as soon as most hosts respond, and other members may need longer.
        """
        self.lacks_lease = False
        self._accused_in_lapse = {member.name: member.incarnation for member in accused}

    def covers(self, name: str, incarnation: int) -> bool:
        """Return whether to withhold a member's failure at this incarnation."""
        return self.lacks_lease or self._accused_in_lapse.get(name) == incarnation

    def forget(self, name: str) -> None:
        """Drop a reaped member, because a later process may reuse its name and incarnation."""
        self._accused_in_lapse.pop(name, None)
