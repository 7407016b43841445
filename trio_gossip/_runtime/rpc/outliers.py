"""Outlier detection for ``ask_any``, modelled on Envoy's ejection after consecutive errors.

A member whose handler raises immediately never has an open call, so least-request balancing would
send it nearly all calls. After a few consecutive errors the member is avoided, and tried again
later.
"""

from __future__ import annotations

from typing import Final

from trio_gossip._util.lru import LRUDict

ERRORS_TOLERATED: Final = 2
"""Number of consecutive errors or timeouts of a member's handler that ``ask_any`` tolerates before
it avoids that member.
"""

AVOID_SECONDS: Final = 1.0
"""Initial seconds for which ``ask_any`` avoids a failing member. The time doubles with each further
failure.
"""

AVOID_SECONDS_MAX: Final = 30.0
"""Maximum seconds for which ``ask_any`` avoids a failing member before trying it again."""

OUTLIERS_MAX: Final = 1024
"""Maximum number of (member, handler) pairs whose errors are remembered. The oldest is dropped."""


class Outliers:
    """The consecutive errors of each handler at each member. It reads no clock."""

    def __init__(self) -> None:
        self._failing: LRUDict[tuple[str, str], tuple[int, float]] = LRUDict()
        """The number of errors, and the time until which the member is avoided."""

    def is_avoided(self, member: str, handler: str, now: float) -> bool:
        """Return whether calls of a handler should go to other members for now."""
        found = self._failing.get((member, handler))
        return found is not None and now < found[1]

    def record_error(self, member: str, handler: str, now: float) -> None:
        """Record an error or a timeout. Calls that were already in flight add no penalty."""
        if self.is_avoided(member, handler, now):
            return
        errors = self._failing.get((member, handler), (0, now))[0] + 1
        seconds = 0.0
        if errors > ERRORS_TOLERATED:
            doublings = min(errors - ERRORS_TOLERATED - 1, 16)
            seconds = min(AVOID_SECONDS * 2**doublings, AVOID_SECONDS_MAX)
        self._failing.put((member, handler), (errors, now + seconds), OUTLIERS_MAX)

    def record_success(self, member: str, handler: str) -> None:
        """Record that a handler succeeded, which ends any penalty."""
        self._failing.pop((member, handler), None)
