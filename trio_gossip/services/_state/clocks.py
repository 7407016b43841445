"""Warnings about wall clocks that differ, which let an earlier write override a later one."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.lru import LRUDict
from trio_gossip.services._state.wire import WallTime, encode_wall_time

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.engine._service import Host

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


class ClockWarnings:
    """The notices about clocks that one member logs and sends.

    Attributes:
        sent_at: When each member was last sent the local time.
    """

    def __init__(self, host: Host, wall_ms: Callable[[], int]) -> None:
        self._host = host
        self._wall_ms = wall_ms
        self.sent_at: LRUDict[str, float] = LRUDict()
        self._stamps_logged: LRUDict[str, None] = LRUDict()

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

    def differs(self, source: str, ahead_ms: int) -> None:
        """Log that this host's clock is ahead of a member's, or behind, and notify that member."""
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
            host.send(member, encode_wall_time(WallTime(self._wall_ms())))
