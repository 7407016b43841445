"""The rules by which a server sends calls back unstarted: deadline propagation and load shedding.

A caller that gives up withdraws its call, but in a surge the server reads that only after the whole
backlog. So a request comes with a *stamp*, which holds its deadline. The server judges the stamp
just before the handler would start:

* A call whose deadline has passed is *expired*. Skipping such calls lets the server recover.
* That alone keeps the backlog one timeout long, so every call would start just in time and end too
  late. In an overload, the calls that have waited for over half their timeout are therefore *shed*.

A caller that still waits sends either kind again. So a wrong verdict costs a round trip and the
call's place in the queue, but unlike in gRPC it is no error. The second copy can be refused like
any new call.

There are two judges. That of a connection sees the whole wait of its calls, also on the link. But
in a surge from many callers, no single connection shows enough of the backlog. So the member has a
judge too, for the calls of all connections. It sees only the wait within the member, so that one
caller's full link or wrong clock costs no other its calls.

These rules help only calls that wait before they start. ``admission.py`` has the rule for those
that start in time, and then compete in threads.

This module does no I/O and reads no clock.
"""

from __future__ import annotations

import math
from enum import Enum
from typing import Final

import attrs

MEMBER_GRACE: Final = 0.1
"""The share of their timeout for which calls must keep expiring before the member's judge sheds.

A connection's judge therefore goes first, and a single caller's flood costs the others little.
"""

PATIENCE_TOLERANCE: Final = 1.05
"""The factor up to which timeouts count as equal. A part of each passes before its call is sent."""


class Verdict(Enum):
    """Why a call is sent back. The values are the payloads on the wire."""

    EXPIRED = b"expired"
    SHED = b"shed"


@attrs.define
class Stamp:
    """When a request was sent and when its caller gives up, on the server's clock.

    Both are later than the truth by the connection's shortest transit time.
    """

    sent_at: float
    deadline: float

    @property
    def timeout(self) -> float:
        """Return the seconds that the call had when it was sent."""
        return self.deadline - self.sent_at

    def is_late(self, now: float) -> bool:
        """Return whether over half of the timeout has passed."""
        return now - self.sent_at > self.deadline - now


@attrs.frozen
class _Overload:
    """The expiry of a call behind others that were started late: its time, and its timeout."""

    found_at: float
    timeout: float

    @property
    def ends_at(self) -> float:
        return self.found_at + self.timeout


class Lateness:
    """The judge of the stamped calls of one connection, or of a whole member.

    Handlers' threads call :meth:`judge` without a lock. A race can only alter which calls are shed.

    Args:
        grace: The share of their timeout for which calls must keep expiring to begin an overload.
    """

    def __init__(self, *, grace: float = 0.0) -> None:
        self._grace = grace
        self._clock_offset = math.inf
        self._first_late_start = -math.inf
        self._last_late_start = -math.inf
        """The latest period in which calls started with less than half of their timeout left."""
        self._expiring_since = -math.inf
        self._expiring_until = -math.inf
        """The latest period in which calls kept expiring. A gap as long as the grace ends it."""
        self._overload: _Overload | None = None
        """The latest overload, which may be over."""

    def compare_clocks(self, written_at: float, now: float) -> float:
        """Record when a frame was written and read, and return what to add to the caller's times.

        The difference of the two is that of the clocks, plus the frame's delay. The smallest one so
        far is closest to the truth, and never makes a deadline seem earlier than it is.
        """
        self._clock_offset = min(self._clock_offset, now - written_at)
        return self._clock_offset

    def judge(self, stamp: Stamp, now: float, *, may_shed: bool) -> Verdict | None:
        """Return why a call is sent back, or None if its handler starts now."""
        if stamp.deadline <= now:
            self._on_expired(stamp, now)
            return Verdict.EXPIRED
        if may_shed and self._overload is not None and _is_shed(stamp, self._overload, now):
            return Verdict.SHED
        if stamp.is_late(now):
            self._on_late_start(stamp, now)
        return None

    def _on_late_start(self, stamp: Stamp, now: float) -> None:
        is_new_backlog = self._last_late_start < stamp.sent_at
        if is_new_backlog:
            self._first_late_start = now
        self._last_late_start = now

    def _on_expired(self, stamp: Stamp, now: float) -> None:
        """Begin an overload if the backlog has lasted for this call's whole timeout."""
        # Calls also expire in a pause, an outage or a burst, but that backlog clears by itself.
        was_sent_into_backlog = self._first_late_start < stamp.sent_at < self._last_late_start
        if not was_sent_into_backlog:
            return

        grace_seconds = self._grace * stamp.timeout
        if now > self._expiring_until:
            self._expiring_since = now
        # An impatient call must not cut the period short, or it would keep the grace from ending.
        self._expiring_until = max(self._expiring_until, now + grace_seconds)
        if now - self._expiring_since < grace_seconds:
            return

        # An impatient call must not replace the overload of a surge with a longer timeout.
        overload = _Overload(now, stamp.timeout)
        if self._overload is None or overload.ends_at > self._overload.ends_at:
            self._overload = overload

    def proves_overload(self, shed: Stamp, now: float) -> bool:
        """Return whether a call that has just been shed shows that handlers cause the backlog.

        A full link also makes calls late, and a few that arrive together may be shed. But only
        where the backlog is in the server does shedding reach calls with much time left.
        """
        return shed.deadline - now > shed.timeout / 4


def _is_shed(stamp: Stamp, overload: _Overload, now: float) -> bool:
    """Return whether a call that still has time must make room for younger ones."""
    is_in_older_half = stamp.sent_at < overload.found_at - overload.timeout / 2
    if not is_in_older_half:
        return False
    # Such a call can end in time from its place in the queue, but perhaps not from the back.
    is_more_patient = stamp.timeout > overload.timeout * PATIENCE_TOLERANCE
    if is_more_patient:
        return False
    # The head of the queue had no time left when the overload was found. If that improves only
    # slowly, the link or the reading is the bottleneck, and second copies would add to its load.
    seconds_gained = stamp.deadline - now
    seconds_spent = now - overload.found_at
    return seconds_gained > seconds_spent
