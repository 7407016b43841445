"""Whether a member that has had no keys still waits for a *holder*: a peer that has shown some.

Such a member has no copy to continue with. The waits for shared and for expiring keys both ask::

    The holder                              Is awaited
    --------------------------------------  ---------------------------------------------------
    is active                               yes
    has failed, and its process is stalled  yes
    has failed, and its host is silent      while no other host is known. Otherwise a founder
                                            that loses power would hold up a whole new cluster.
    has left, is forgotten, or its port     no
    is closed
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.failures import Evidence

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from trio_gossip._model.members import Member

FIRST_KEYS_SECONDS: Final = 300.0
"""Maximum seconds for which a member that has had no keys waits for a peer that does not deliver
them.
"""


@attrs.frozen(kw_only=True)
class FirstKeys:
    """A member's need of its first keys. By default it has none, like a bare engine.

    Attributes:
        are_missing: Returns whether the member has no copy of the cluster's keys yet.
        members: Returns the active members, including this one.
        evidence: Returns what is known of a member that is not active.
    """

    are_missing: Callable[[], bool] = lambda: False
    members: Callable[[], Iterable[Member]] = lambda: ()
    evidence: Callable[[str], Evidence] = lambda _: Evidence.SILENT

    def awaited(self, holders: Collection[str], waited: float) -> list[str]:
        """Return the holders that are still worth waiting for after ``waited`` seconds."""
        if not holders or not self.are_missing() or waited >= FIRST_KEYS_SECONDS:
            return []
        hosts = {member.name: member.address.host for member in self.members()}
        is_only_host = len(set(hosts.values())) <= 1

        def may_return(name: str) -> bool:
            evidence = self.evidence(name)
            if evidence is Evidence.REFUSED:
                return False
            return evidence is Evidence.STALLED or is_only_host

        return sorted(name for name in holders if name in hosts or may_return(name))
