"""Whether a member that has had no keys still waits for a *holder*: a peer that has shown some.

Such a member has no copy to continue with. So it awaits a holder that is active, and one that has
failed but may only be paused or cut off. It does not await one that has left, has been forgotten,
or has a closed port. The waits for shared and for expiring keys both ask.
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
        evidence: Returns what is known of a member that is not active.
    """

    are_missing: Callable[[], bool] = lambda: False
    members: Callable[[], Iterable[Member]] = lambda: ()
    evidence: Callable[[str], Evidence] = lambda _: Evidence.SILENT

    def awaited(self, holders: Collection[str], waited: float) -> list[str]:
        """Return the holders that are still worth waiting for after ``waited`` seconds."""
        if not holders or not self.are_missing() or waited >= FIRST_KEYS_SECONDS:
            return []
        active = {member.name for member in self.members()}
        return sorted(
            name
            for name in holders
            if name in active or self.evidence(name) is not Evidence.REFUSED
        )
