"""Outlier detection for ``ask_any``, modelled on Envoy's ejection after consecutive errors.

A member whose handler raises immediately never has an open call, so least-request balancing would
send it nearly all calls. After a few consecutive errors the member is avoided, and tried again
later.
"""

from __future__ import annotations

from typing import Final, NamedTuple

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


class _Penalty(NamedTuple):
    """The consecutive errors of a handler, and the time until which its member is avoided."""

    errors: int
    until: float


class Outliers:
    """The consecutive errors of each handler at each member. It reads no clock."""

    def __init__(self) -> None:
        self._failing: LRUDict[tuple[str, str], _Penalty] = LRUDict()
        """The penalties, by member and handler name."""

    def is_avoided(self, member: str, handler: str, now: float) -> bool:
        """Return whether calls of a handler should go to other members for now."""
        penalty = self._failing.get((member, handler))
        return penalty is not None and now < penalty.until

    def record_error(self, member: str, handler: str, now: float) -> None:
        """Record an error or a timeout. Calls that were already in flight add no penalty."""
        if self.is_avoided(member, handler, now):
            return
        previous = self._failing.get((member, handler))
        errors = 1 if previous is None else previous.errors + 1
        seconds = 0.0
        if errors > ERRORS_TOLERATED:
            doublings = min(errors - ERRORS_TOLERATED - 1, 16)  # a huge power overflows a float
            seconds = min(AVOID_SECONDS * 2**doublings, AVOID_SECONDS_MAX)
        self._failing.put((member, handler), _Penalty(errors, now + seconds), OUTLIERS_MAX)

    def record_success(self, member: str, handler: str) -> None:
        """Record that a handler succeeded, which ends any penalty."""
        self._failing.pop((member, handler), None)
