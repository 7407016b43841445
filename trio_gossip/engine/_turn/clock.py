"""Stall detection and engine time, which is the driver's time minus all stalls of this process."""

from __future__ import annotations

import math
from typing import Final

from trio_gossip._model.errors import LocalProtocolError

ROUNDING: Final = 1e-6
"""Seconds by which a deadline may fire early. Converting between driver time and engine time causes
rounding errors, and without this tolerance the driver could spin on a deadline that is never quite
due.
"""


class StallClock:
    """A clock that converts the driver's monotonic ``now`` into engine time, which skips stalls.

    If a turn starts ``threshold`` or more seconds after the next deadline, this process was paused,
    suspended or overloaded. Timeouts that expired meanwhile are no evidence about other members,
    because this member's pings and their acks were held up too. Engine time therefore stops for the
    length of the stall, which postpones *every* deadline by that much: probe stages, suspicions and
    ticks. In contrast, memberlist lets Go's timers fire late and declares members dead on that
    basis.
    """

    __slots__ = (
        "_last",
        "_offset",
        "_threshold",
        "lateness",
        "lateness_max",
        "stalled",
        "stalls",
    )

    def __init__(self, threshold: float) -> None:
        self._threshold = threshold
        self._offset = 0.0
        self._last = -math.inf
        self.stalls = 0
        """Number of stalls so far."""
        self.stalled = 0.0
        """Total length of all stalls, in seconds."""
        self.lateness = 0.0
        """Seconds by which the current turn is late, or 0.0 if it is on time."""
        self.lateness_max = 0.0
        """Greatest lateness so far, in seconds."""

    def advance(self, now: float, earliest: float) -> tuple[float, float]:
        """Return the engine time, and the length of the stall that just ended (0.0 if none).

        Args:
            now: The driver's monotonic time, in seconds.
            earliest: The next deadline, in engine time.

        Raises:
            LocalProtocolError: ``now`` is not finite, or is earlier than in the previous turn.
        """
        if not self._last <= now < math.inf:
            raise LocalProtocolError(
                f"now={now} runs backwards or is not finite; the previous turn was at {self._last}"
            )
        before = self._last - self._offset
        self._last = now
        time = now - self._offset
        if time < earliest <= time + ROUNDING:
            time = earliest  # otherwise the timer's handler would find that it is not due yet
        late = time - earliest
        if late <= 0.0:
            self.lateness = 0.0
            return time, 0.0
        self.lateness = late
        self.lateness_max = max(self.lateness_max, late)
        if late < self._threshold:
            return time, 0.0
        # Never go back past the previous turn, which may have run slightly after the deadline.
        late = min(late, time - before)
        if late <= 0.0:
            return time, 0.0
        self._offset += late
        self.stalls += 1
        self.stalled += late
        return now - self._offset, late

    def to_driver_time(self, time: float) -> float:
        return time + self._offset
