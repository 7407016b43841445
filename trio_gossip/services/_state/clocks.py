"""The clock that stamps a member's writes, and what the member does about wrong wall clocks.

Wall clocks that differ let an earlier write override a later one.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.lru import LRUDict
from trio_gossip.services._state.records import HybridClock
from trio_gossip.services._state.store import ignore
from trio_gossip.services._state.wire import WallTime, encode_wall_time

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from trio_gossip.engine._service import Host
    from trio_gossip.services._state.plane import StatePlane

RESYNC_PEERS: Final = 2
"""Number of peers with which state is reconciled immediately after the wall clock jumps."""

CLOCK_QUIET: Final = 60.0
"""Minimum seconds between two clock skew notices to, or about, the same member."""

CLOCKS_MAX: Final = 256
"""Maximum number of members remembered in order to throttle warnings about clock skew. The oldest
entry is evicted.
"""


def _span(ms: int) -> str:
    """Format a duration for a log message."""
    seconds = ms / 1000.0
    for unit, size in (("days", 86400.0), ("hours", 3600.0), ("minutes", 60.0)):
        if seconds >= 2.0 * size:
            return f"{seconds / size:.1f} {unit}"
    return f"{seconds:.1f} seconds"


class Clocks:
    """One member's clocks, and the notices about clocks that it logs and sends.

    Args:
        skew_ms: The difference between two clocks that is tolerated.
        jumped: Called when a write finds that the wall clock has jumped back.

    Attributes:
        hybrid: The source of the timestamps.
        sent_at: When each member was last sent the local time.
    """

    def __init__(
        self, host: Host, wall_ms: Callable[[], float], skew_ms: int, jumped: Callable[[], None]
    ) -> None:
        self._host = host
        self._wall_ms = wall_ms
        self._skew_ms = skew_ms
        self._jumped = jumped
        self.hybrid = HybridClock(skew_ms)
        self.sent_at: LRUDict[str, float] = LRUDict()
        self._stamps_logged: LRUDict[str, None] = LRUDict()

    def advance(self, called_ms: float = math.inf) -> int:
        """Advance the clock to the time of a write, and return that time."""
        wall_ms = self._wall_ms()
        if self.hybrid.is_ahead(self.hybrid.last, int(wall_ms)):
            self._jumped()  # the clock jumped back, and the driver has not noticed yet
        exact_ms = min(called_ms, wall_ms)  # the clock may have been set back since the call
        # A write and the call that leads to the next one can share a millisecond.
        self.hybrid.advance(exact_ms)
        return int(exact_ms)

    def resync(self, planes: Sequence[StatePlane]) -> None:
        """Compare clocks and records with some peers, because the wall clock has jumped."""
        others = [member.name for member in self._host.members() if member.name != self._host.name]
        self.sent_at.clear()
        for peer in self._host.rng.sample(others, min(RESYNC_PEERS, len(others))):
            self.send_time(peer)
            for plane in planes:
                plane.reconcile(peer, ignore)

    def stamp_ahead(self, writer: str, ahead_ms: int) -> None:
        """Log a shared key with a timestamp from the future, once for each writer."""
        if writer in self._stamps_logged:
            return
        self._stamps_logged.put(writer, None, CLOCKS_MAX)
        self._host.remark(
            f"stamp of {writer}",
            f"{writer} wrote a shared key with a timestamp {_span(ahead_ms)} ahead of this "
            "host's clock: that write overrides writes to the same key by members that have not "
            "received it yet",
        )

    def compare(self, wall: WallTime, source: str) -> None:
        """If a member's wall clock differs from this host's, log that and notify the member."""
        ahead_ms = int(self._wall_ms()) - wall.ms
        if abs(ahead_ms) <= self._skew_ms:
            return
        where = "ahead of" if ahead_ms > 0 else "behind"
        self._host.remark(
            f"clock and {source}",
            f"this host's clock is {_span(abs(ahead_ms))} {where} that of {source};"
            " synchronize the clocks",
        )
        self.send_time(source)

    def send_time(self, member: str) -> None:
        """Send the local wall time to a member, unless it was sent recently."""
        host = self._host
        if host.now - self.sent_at.get(member, -math.inf) < CLOCK_QUIET:
            return
        self.sent_at.put(member, host.now, CLOCKS_MAX)
        with suppress(LocalProtocolError):  # the member is gone
            host.send(member, encode_wall_time(WallTime(int(self._wall_ms()))))
