"""Outlier detection for ``ask_any``, modelled on Envoy's ejection after consecutive errors.

A member whose handler raises immediately, or to which no connection can be opened, has no open call
when the next one starts. Least-request balancing would send it nearly all calls. After a few
consecutive errors the member is avoided, and tried again later. While it is not avoided, it waits
for its turn like any other member.

If a live member's TCP port is blocked, a dial fails after ``stream_timeout``. Each call that still
waits counts as an error, and goes to another member. Every later try delays another call.

A handler that hangs collects open calls, which keeps further ones away. But ``prefer`` overrides
that count. So a member that lets several calls in a row be given up is *silent*, and is preferred
for one *trial* call at a time, until it responds. Both records of a handler share one entry, so
that a response has only one to remove.
"""

from __future__ import annotations

import math
from typing import Final

import attrs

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

SILENT_SECONDS: Final = 1.0
"""Seconds for which given-up calls must have kept this member waiting before their member is
silent. Calls that are cancelled together, and early, say nothing about it.
"""

OUTLIERS_MAX: Final = 1024
"""Maximum number of (member, handler) pairs whose errors are remembered, of members whose last
turn is, and of handlers that are called with ``prefer``. The oldest is dropped.
"""


@attrs.define
class _Silence:
    """The calls of a handler that were given up in a row.

    Attributes:
        calls: Their number.
        seconds: The time during which any of them was open.
        latest: The time at which the last was given up.
        since: The time from which the member is silent. Calls from then on are trials.
    """

    calls: int = 0
    seconds: float = 0.0
    latest: float = -math.inf
    since: float = math.inf


@attrs.define
class _Penalty:
    """The consecutive errors of a handler, and the time until which its member is avoided."""

    errors: int = 0
    until: float = -math.inf
    silence: _Silence | None = None


class Outliers:
    """Each member's last turn, and the consecutive errors of its handlers. It reads no clock."""

    def __init__(self) -> None:
        self._failing: LRUDict[tuple[str, str], _Penalty] = LRUDict()
        """The penalties, by member and handler name."""
        self._turns: LRUDict[str, int] = LRUDict()
        """The serial number of the last call for which each member was chosen."""
        self.preferring: LRUDict[str, None] = LRUDict()
        """The handlers that are called with ``prefer``. Only their given-up calls are recorded."""

    def last_turn(self, member: str) -> int:
        """Return the serial number of the last call for which a member was chosen, or 0."""
        return self._turns.get(member, 0)

    def record_turn(self, member: str, serial: int) -> None:
        self._turns.put(member, serial, OUTLIERS_MAX)

    def is_avoided(self, member: str, handler: str, now: float) -> bool:
        """Return whether calls of a handler should go to other members for now."""
        penalty = self._failing.get((member, handler))
        return penalty is not None and now < penalty.until

    def record_error(self, member: str, handler: str, now: float) -> None:
        """Record an error or a timeout. Calls that were already in flight add no penalty."""
        penalty = self._failing.get((member, handler)) or _Penalty()
        if now < penalty.until:
            return
        penalty.errors += 1
        if penalty.errors > ERRORS_TOLERATED:
            doublings = min(penalty.errors - ERRORS_TOLERATED - 1, 16)  # a huge power overflows
            penalty.until = now + min(AVOID_SECONDS * 2**doublings, AVOID_SECONDS_MAX)
        self._failing.put((member, handler), penalty, OUTLIERS_MAX)

    def record_given_up(self, member: str, handler: str, started: float, now: float) -> None:
        """Record that a call has timed out or was cancelled, before any response to it."""
        penalty = self._failing.get((member, handler)) or _Penalty()
        silence = penalty.silence or _Silence()
        silence.calls += 1
        silence.seconds += now - max(started, silence.latest)
        silence.latest = now
        if silence.calls > ERRORS_TOLERATED and silence.seconds >= SILENT_SECONDS:
            silence.since = min(silence.since, now)
        penalty.silence = silence
        self._failing.put((member, handler), penalty, OUTLIERS_MAX)

    def record_items(self, member: str, handler: str, started: float) -> None:
        """Record that a stream, which began at ``started``, has yielded items."""
        since = self.silent_since(member, handler)
        if since is not None and started < since:  # its items may be older than the hang
            return
        if penalty := self._failing.get((member, handler)):
            penalty.silence = None

    def silent_since(self, member: str, handler: str) -> float | None:
        """Return the time from which a member's handler is silent, or None if it is not."""
        penalty = self._failing.get((member, handler))
        if penalty is None or penalty.silence is None or penalty.silence.since == math.inf:
            return None
        return penalty.silence.since

    def record_success(self, member: str, handler: str) -> None:
        """Record that a handler succeeded, which ends any penalty."""
        self._failing.pop((member, handler), None)
