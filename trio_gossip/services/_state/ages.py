"""The age of the shared state, and the peers that are told when older state turns up.

State is *older* if it has existed for longer, and so probably holds more; it does not mean
outdated. Ages are measured with monotonic clocks, and are inherited with the state. So of two
groups that meet, only the younger waits for the other's state.

A member that lacks older state tells its *fellows*: the peers that it joined through, or that
joined through it. They may have taken its state for complete, and apply the same rule.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip._util.lru import LRUDict
from trio_gossip.services._state.elders import is_active
from trio_gossip.services._state.status import CatchUpPhase
from trio_gossip.services._state.wire import encode_status_message

if TYPE_CHECKING:
    from trio_gossip.engine._service import Host
    from trio_gossip.services._state.status import PeerStatus

FELLOWS_MAX: Final = 1024
"""Maximum number of members, of those that joined through this one or that it joined through, that
are told when it turns out to lack older state. The earliest is forgotten.
"""

_AGE_FACTOR: Final = 1.1
_AGE_MARGIN: Final = 1.0
"""Ages that differ by less than this factor and these seconds may be those of the same state, as
latency and clock drift distort them.
"""


class Ages:
    """When the states began that a member holds and has waited for, in engine time.

    Attributes:
        since: When the shared state that the member holds began, here or at the peer it came from.
            It is infinity without such state.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self.since = math.inf
        self._awaited_since = math.inf
        """When the oldest state began that this member has waited for. It waits only once for
        state of that age, even if the state never arrived.
        """

    def since_of(self, status: PeerStatus) -> float:
        """Return when a peer's shared state began, or infinity if it reports no age."""
        return math.inf if status.age is None else self._host.now - status.age

    def is_older(self, since: float, than: float) -> bool:
        """Return whether state that began at ``since`` is clearly older than that of ``than``."""
        now = self._host.now
        return now - since > _AGE_FACTOR * (now - than) + _AGE_MARGIN

    def is_news(self, since: float) -> bool:
        """Return whether state is clearly older than the member's, and than any it has awaited."""
        return self.is_older(since, than=min(self.since, self._awaited_since))

    def on_held(self, since: float) -> None:
        """Record that the member holds state that began at this time."""
        self.since = min(self.since, since)

    def on_awaited(self, since: float) -> None:
        """Record that the member waits for state that began at this time."""
        self._awaited_since = since


class Fellows:
    """The partners of a member's joins, in both directions."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._names: LRUDict[str, None] = LRUDict()

    def __contains__(self, name: object) -> bool:
        return name in self._names

    def add(self, peer: str, status: PeerStatus) -> None:
        """Remember a partner of a join, unless its phase is unknown: it may read no status."""
        if status.phase is not CatchUpPhase.UNKNOWN and is_active(self._host, peer):
            self._names.put(peer, None, FELLOWS_MAX)

    def discard(self, name: str) -> None:
        self._names.pop(name, None)

    def tell(self, status: PeerStatus, *, but: str = "") -> None:
        """Send this member's status to all fellows but one."""
        message = encode_status_message(status)
        for name in self._names:
            if name != but and is_active(self._host, name):
                self._host.send(name, message)
