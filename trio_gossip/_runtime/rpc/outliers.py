"""Outlier detection for ``ask_any``, modelled on Envoy's ejection after consecutive errors.

A member whose handler raises immediately, or to which no connection can be opened, has no open call
when the next one starts. Least-request balancing would send it nearly all calls. After a few
consecutive errors the member is avoided, and tried again later. While it is not avoided, it waits
for its turn like any other member.

If a live member's TCP port is blocked, a dial fails after ``stream_timeout``. Each call that still
waits counts as an error, and goes to another member. Every later try delays another call.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from trio_gossip._util.lru import LRUDict

ERRORS_TOLERATED: Final = 2
"""Number of consecutive errors, timeouts or failed connections that ``ask_any`` tolerates in calls
of one handler before it avoids that member.
"""

AVOID_SECONDS: Final = 1.0
"""Initial seconds for which ``ask_any`` avoids a failing member. The time doubles with each further
failure.
"""

AVOID_SECONDS_MAX: Final = 30.0
"""Maximum seconds for which ``ask_any`` avoids a failing member before trying it again."""

OUTLIERS_MAX: Final = 1024
"""Maximum number of (member, handler) pairs whose errors are remembered, and of members whose last
turn is. The oldest is dropped.
"""


class _Penalty(NamedTuple):
    """The consecutive errors of a handler, and the time until which its member is avoided."""

    errors: int
    until: float


class Outliers:
    """Each member's last turn, and the consecutive errors of its handlers. It reads no clock."""

    def __init__(self) -> None:
        self._failing: LRUDict[tuple[str, str], _Penalty] = LRUDict()
        """The penalties, by member and handler name."""
        self._turns: LRUDict[str, int] = LRUDict()
        """The serial number of the last call for which each member was chosen."""

    def last_turn(self, member: str) -> int:
        """Return the serial number of the last call for which a member was chosen, or 0."""
        return self._turns.get(member, 0)

    def record_turn(self, member: str, serial: int) -> None:
        """Record that a member was chosen for the call with this serial number."""
        self._turns.put(member, serial, OUTLIERS_MAX)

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
