"""The test of whether several threads of this process keep computing.

Calls that time out are a surge only if they compete for the CPU. A database that hangs also makes
them time out, and a single thread that computes beside them, or a busy event loop, is ordinary.

Python does not tell which threads run. But those that need the GIL take turns, so the CPU time that
others use until this thread gets the GIL back shows their number, whatever the CPU limit is. Those
that compute without the GIL show by using more than one core.
"""

from __future__ import annotations

import math
import sys
from collections import deque
from typing import Final

from trio_gossip._util.cpu_time import used_by_other_threads
from trio_gossip._util.real_clock import monotonic, unpatched_time

LOOK_SECONDS: Final = (0.2, 2.0)
"""The shortest and the longest time between two looks that are taken together."""

TURNS_MIN: Final = 7
"""The turns that other threads must take while this one gives the GIL up four times. One thread
alone takes four.
"""

CORES_MIN: Final = 1.5
"""The cores that other threads must use to be several, if they do not need the GIL."""

_HANDOVER_SECONDS: Final = 0.0003
"""The time by which a turn outlasts the switch interval, because the next thread has to wake up."""


class Crowd:
    """The other threads of this process, as the member's thread sees them."""

    def __init__(self) -> None:
        self._looked_at = -math.inf
        self._used = 0.0
        self._looks: deque[bool] = deque(maxlen=4)
        """Whether each of the latest looks has found several threads computing."""

    def is_computing(self) -> bool:
        """Return whether two of the latest looks have found that. Look again if it is time.

        One is not enough: when a database comes back, all its callers compute for a moment. And
        some looks miss a crowd, because the GIL is not fair.
        """
        shortest, longest = LOOK_SECONDS
        now = monotonic()
        seconds = now - self._looked_at
        if seconds >= shortest:
            used = used_by_other_threads()
            if seconds > longest:
                self._looks.clear()
            self._looks.append(used - self._used > CORES_MIN * seconds or _is_gil_crowded())
            self._looked_at = now
            self._used = used
        return sum(self._looks) >= 2


def _is_gil_crowded() -> bool:
    """Give the GIL up a few times. Each time delays the member as much as any system call."""
    turn = sys.getswitchinterval() + _HANDOVER_SECONDS
    enough = used_by_other_threads() + TURNS_MIN * turn
    for _ in range(4):
        unpatched_time.sleep(0.0001)
        if used_by_other_threads() > enough:
            return True
    return False
