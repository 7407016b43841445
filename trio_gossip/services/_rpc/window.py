"""The size of a streaming call's window, which the reader's member decides, without I/O.

A stream moves at most one window in each round trip. So the window follows what the reader takes in
a round trip, like TCP's receive buffer. All of this runs in the member's thread.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

STREAM_WINDOW_BYTES: Final = 64 * 1024
"""Maximum bytes of a streaming call that are sent before its reader takes them, unless the reader
has widened this window. Beyond it, the handler pauses at its ``yield``.
"""

WINDOW_BYTES_MAX: Final = 4 * 1024 * 1024
"""Maximum bytes to which a reader widens its window while it waits for a distant handler."""

BUDGET_BYTES_MAX: Final = 32 * 1024 * 1024
"""Maximum bytes by which all readers of a member together widen their windows. Beyond it, a stream
continues with the window that it has, which ``ask_window_full`` counts.
"""

FAR_SECONDS: Final = 0.01
"""Seconds of a connection's shortest round trip above which its streams may widen their windows."""

_ROUND_TRIPS_AHEAD: Final = 3
"""Round trips of reading that a window covers. It must outgrow TCP's slow start, which doubles."""

_PROMPT_ROUND_TRIPS: Final = 0.25
"""Round trips within which a reader that keeps up takes the bytes that have arrived."""


class Distance:
    """The shortest round trip of the pings on one connection.

    The failure detector's estimate would not do: it is unknown until the peer has been probed, and
    it includes the queues that a stream itself fills.
    """

    def __init__(self) -> None:
        self._shortest = math.inf
        self._samples = 0
        self._unanswered = 0
        self._timing: tuple[Callable[[], float], float] | None = None
        """The clock and the start of the ping that is being timed."""

    @property
    def far_round_trip(self) -> float | None:
        """Return the seconds of a round trip, or None unless the peer is known to be distant."""
        is_confirmed = self._samples > 1  # one late answer may be due to a pause
        return self._shortest if is_confirmed and self._shortest > FAR_SECONDS else None

    @property
    def needs_sample(self) -> bool:
        """Return whether to time a ping. Answers all look alike, so no other may be under way."""
        return self._shortest > FAR_SECONDS and not self._unanswered

    def on_ping(self, clock: Callable[[], float] | None = None) -> None:
        """Record a ping, and time it if there is a clock."""
        self._unanswered += 1
        if clock is not None:
            self._timing = clock, clock()

    def on_answer(self) -> None:
        """Record the answer to the oldest ping."""
        self._unanswered = max(self._unanswered - 1, 0)
        if self._timing is not None:
            clock, sent_at = self._timing
            self._timing = None
            self._shortest = min(self._shortest, clock() - sent_at)
            self._samples += 1


class WindowBudget:
    """The memory for wider windows that the readers of a member share, and the member's clock."""

    def __init__(self, clock: Callable[[], float], increment: Callable[[str], None]) -> None:
        self.clock = clock
        self.free = BUDGET_BYTES_MAX
        self.increment = increment

    def exchange(self, held: int, wanted: int) -> int:
        """Take back ``held`` bytes, and return as many of the ``wanted`` bytes as are free."""
        self.free += held
        granted = min(wanted, self.free)
        self.free -= granted
        if granted < wanted:
            self.increment("ask_window_full")
        return granted


class Window:
    """The bytes that the handler of one stream may send.

    Even a slow reader waits for the rest of a long item. So the window widens only for that rest,
    until the reader has once come back promptly for a further item.

    Attributes:
        budget: Pays for all beyond ``STREAM_WINDOW_BYTES``. Without one, the window does not widen.
        limit: The total that the handler has been allowed to send. It never decreases.
        has_reader_waited: Whether bytes have found the reader waiting in the current round trip.
        missing: The bytes that the reader still lacks of the item that it is waiting for.
    """

    def __init__(self, budget: WindowBudget | None) -> None:
        self.budget = budget
        self.limit = STREAM_WINDOW_BYTES
        self.has_reader_waited = False
        self._wanted = STREAM_WINDOW_BYTES
        self._borrowed = 0
        self.missing = 0
        self._unread_since = -math.inf
        self._shortest_lag = math.inf
        # The time, and the total that had been read, when the current round trip began.
        self._began_at = -math.inf
        self._read_before = 0

    def on_first_unread(self) -> None:
        """Record that bytes have arrived for a reader that had taken all others."""
        if self.budget is not None:
            self._unread_since = self.budget.clock()

    def on_reader_back(self) -> None:
        """Record how long bytes lay unread while the reader was busy with earlier items."""
        if self.budget is not None:
            lag = self.budget.clock() - self._unread_since
            self._shortest_lag = min(self._shortest_lag, lag)

    def advance(self, read: int, far_round_trip: float | None) -> int:
        """Move the window to the total that the reader has taken, and return its size."""
        self.limit = max(self.limit, read + STREAM_WINDOW_BYTES)
        if self.budget is None:
            return self.limit - read
        if far_round_trip is None:
            wanted = STREAM_WINDOW_BYTES
        else:
            self._follow_reader(read, far_round_trip, self.budget.clock())
            wanted = self._wanted
            has_kept_up = self._shortest_lag < far_round_trip * _PROMPT_ROUND_TRIPS
            if not has_kept_up:
                wanted = min(wanted, self.missing + STREAM_WINDOW_BYTES)

        # What has been allowed may be under way, so a window shrinks only as it is read.
        size = max(wanted, self.limit - read)
        self._borrowed = self.budget.exchange(self._borrowed, size - STREAM_WINDOW_BYTES)
        self.limit = read + STREAM_WINDOW_BYTES + self._borrowed
        return self.limit - read

    def release(self) -> None:
        """Return the borrowed memory for good, since the reader has finished."""
        if self.budget is not None:
            self.budget.exchange(self._borrowed, 0)
            self.budget = None

    def _follow_reader(self, read: int, round_trip: float, now: float) -> None:
        """Fit the wanted size to the reader's pace, once in each round trip."""
        elapsed = now - self._began_at
        if elapsed < round_trip:
            return
        bytes_per_second = (read - self._read_before) / elapsed
        needed = int(bytes_per_second * round_trip * _ROUND_TRIPS_AHEAD)
        # A reader that always finds items would gain nothing from a wider window.
        ceiling = WINDOW_BYTES_MAX if self.has_reader_waited else self._wanted
        self._wanted = max(min(needed, ceiling), STREAM_WINDOW_BYTES)

        self._began_at = now
        self._read_before = read
        self.has_reader_waited = False
