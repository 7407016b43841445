"""The failures that a member keeps from its peers: those found in isolation or without a lease.

Such a member is probably the one that is cut off. If it spread its verdicts when the
network heals, the other side would take its own members for failed, and start their jobs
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

    __slots__ = ("_accused", "lacks_lease")

    def __init__(self) -> None:
        self.lacks_lease = False
        self._accused: dict[str, int] = {}
        """The incarnation of each member that was accused when the lease returned, or got its
        final ping in isolation, by name. The table bounds its size.
        """

    def begin_lapse(self) -> None:
        """Withhold all failures."""
        self.lacks_lease = True

    def end_lapse(self, accused: Iterable[Member]) -> None:
        """Withhold only the failures of the ``accused``, each until it has refuted.

        The lease returns as soon as most hosts respond, and other members may need longer.
        """
        self.lacks_lease = False
        self._accused = {member.name: member.incarnation for member in accused}

    def add(self, name: str, incarnation: int) -> None:
        """Withhold a member's failure at this incarnation."""
        self._accused[name] = incarnation

    def covers(self, name: str, incarnation: int) -> bool:
        """Return whether to withhold a member's failure at this incarnation."""
        return self.lacks_lease or self._accused.get(name) == incarnation

    def forget(self, name: str) -> None:
        """Drop a reaped member, because a later process may reuse its name and incarnation."""
        self._accused.pop(name, None)
