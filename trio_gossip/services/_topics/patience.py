"""The rule for how long a flush waits for a subscriber that has not confirmed.

On a slow line, the connection shows no progress for many seconds: buffers take the data at once,
and the subscriber confirms only its end. But a member reads its connections for as long as it runs,
however slow its subscriptions are. So an ack of a ping shows that it is reading, whatever its
version, its encryption and the size of the messages.

An ack does not show that the connection works. It therefore counts only while a very slow line
could still be carrying the data.

Where the kernel reports TCP's state, that corrects the pings in both directions. They may pass
while the connection is dead, and a full buffer may drop them all while it works. Only Linux reports
it, and a proxy hides it. Without it, a flush may wait the full time on a dead connection, or give
up early because pings were lost.
"""

from __future__ import annotations

import math
from typing import Final

import attrs

PINGS_PER_STALL: Final = 8
"""Maximum number of pings that a flush sends to a silent subscriber before it gives up. Each is
allowed a round trip, so a distant subscriber gets more time, up to ``stream_timeout``.
"""

SLOWEST_RATE: Final = 4 * 1024
"""Bytes per second of the slowest line for which a flush waits."""

TRANSIT_SECONDS_MAX: Final = 60.0
"""Maximum seconds that a flush allows for written data to reach a subscriber that acks pings. After
that, the subscriber counts as stalled.
"""

_RETRIES_IN_VAIN: Final = 3
"""Retransmissions in a row that ordinary loss does not explain. TCP spaces them by its own round
trip, so they take about 1.5 seconds to a near host, and longer behind a full buffer.
"""


@attrs.frozen(kw_only=True)
class TcpStatus:
    """What the publisher's kernel knows of a connection.

    Attributes:
        retries: The retransmissions or probes in a row that have had no response.
        segments_in_flight: The segments that were sent and are not acknowledged.
        unsent_bytes: The bytes that wait behind them.
        silent_seconds: The time since TCP's last acknowledgement.
        round_trip: TCP's estimate in seconds, which includes the time in buffers.
    """

    retries: int
    segments_in_flight: int
    unsent_bytes: int
    silent_seconds: float
    round_trip: float

    @property
    def is_stuck(self) -> bool:
        """Return whether the connection has stopped carrying data."""
        return self.retries >= _RETRIES_IN_VAIN

    @property
    def fills_line(self) -> bool:
        """Return whether data flows, and more of it waits for the line.

        The host of a subscriber that hangs sends acknowledgements too. But it takes a trickle at
        once, and nothing is in flight once its buffer is full.
        """
        return self.retries == 0 and self.segments_in_flight > 0 and self.unsent_bytes > 0


@attrs.define
class Pings:
    """The latest pings to one subscriber. Concurrent flushes share them."""

    sent_at: float = -math.inf
    acked_at: float = -math.inf
    round_trip: float = 0.0

    def record_ack(self, sent_at: float, now: float) -> None:
        """Note the ack of a ping, which need not be the latest."""
        self.acked_at = now
        self.round_trip = now - sent_at


class Patience:
    """The deadline of one flush for one subscriber.

    Args:
        seconds: The silence after which a near subscriber has stalled.
        seconds_max: The limit up to which a long round trip raises that.
        round_trip: The usual round trip to the subscriber.
        backlog: The most bytes that the subscriber may lack.
    """

    def __init__(
        self, seconds: float, seconds_max: float, *, round_trip: float, backlog: int, now: float
    ) -> None:
        self._seconds = seconds
        self._seconds_max = seconds_max
        self._round_trip = round_trip
        self._backlog_max = backlog
        self._backlog = 0
        self._written_at = now
        self._active_at = now
        """The time of the latest write or ack."""
        self._stuck_since = math.inf

    @property
    def stall_seconds(self) -> float:
        """Return the silence after which the subscriber has stalled."""
        for_distance = min(PINGS_PER_STALL * self._round_trip, self._seconds_max)
        return max(self._seconds, for_distance)

    @property
    def deadline(self) -> float:
        """Return the time at which the flush gives up."""
        # Acks must not prolong the wait for ever, because the connection may be dead.
        silent_since = min(self._active_at, self._due_at(self._backlog), self._stuck_since)
        return silent_since + self.stall_seconds

    def _due_at(self, size: int) -> float:
        """Return the time by which even the slowest line has carried ``size`` written bytes."""
        return self._written_at + min(size / SLOWEST_RATE, TRANSIT_SECONDS_MAX)

    def record_unconfirmed(self, size: int) -> None:
        """Note the bytes that the subscriber has yet to confirm. A replay can add to them."""
        # A renewed connection has none until its replay begins, which must not end the wait.
        self._backlog = max(self._backlog, min(size, self._backlog_max))

    def record_write(self, now: float) -> None:
        """Note that the connection has taken a part of the backlog."""
        self._written_at = now
        self._active_at = now

    def record_acks(self, pings: Pings) -> None:
        """Note the latest ack, unless it is older than this flush or the latest write."""
        if pings.acked_at > self._active_at:
            self._active_at = pings.acked_at
            # The round trip grows while the data fills a buffer. It drops when TCP pauses after a
            # loss, but that pause lasts for some of the long round trips.
            self._round_trip = max(self._round_trip, pings.round_trip)

    def record_tcp(self, status: TcpStatus | None, now: float) -> None:
        """Note the state of the current connection, which is None if it is unknown."""
        self._stuck_since = math.inf
        if status is None:
            return
        acked_at = now - status.silent_seconds
        if status.is_stuck:
            # Its silence may be older than this flush, which still allows it time to recover.
            self._stuck_since = max(acked_at, self._written_at)
        elif status.fills_line and acked_at > self._active_at:
            self._active_at = acked_at
            self._round_trip = max(self._round_trip, status.round_trip)

    def wants_ping(self, pings: Pings, now: float) -> bool:
        """Return whether a ping is due. A flush that is confirmed promptly sends none."""
        quiet_seconds = now - max(self._written_at, pings.sent_at)
        # Other subscribers' messages can fill the line too, and only pings measure that delay.
        may_be_in_transit = now < self._due_at(self._backlog_max)
        return may_be_in_transit and quiet_seconds >= self.stall_seconds / PINGS_PER_STALL
