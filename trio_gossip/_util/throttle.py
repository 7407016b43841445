"""Rate limiting for log messages, so that a repeated warning does not flood the log."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from collections.abc import Hashable

TOPICS_MAX: Final = 256
"""Default number of topics that a log throttle remembers. Beyond it, the least recently logged
topic is forgotten.
"""


class LogThrottle:
    """A throttle that allows one log line per topic, and then none for ``pause`` seconds.

    With ``pause_max``, the pause doubles up to that limit while a topic keeps recurring. It is
    reset when a whole further pause passes without the topic.
    """

    __slots__ = ("_admitted", "_pause", "_pause_max", "_topics_max")

    def __init__(
        self, pause: float, pause_max: float | None = None, topics_max: int = TOPICS_MAX
    ) -> None:
        self._pause = pause
        self._pause_max = pause if pause_max is None else pause_max
        self._topics_max = topics_max
        self._admitted: LRUDict[Hashable, tuple[float, float]] = LRUDict()

    def admits(self, topic: Hashable, now: float) -> bool:
        """Return whether to log ``topic`` at ``now``, and if so start its next pause."""
        last, pause = self._admitted.get(topic, (-math.inf, 0.0))
        if now - last < pause:
            return False
        recurs = now - last < 2.0 * pause
        pause = min(2.0 * pause, self._pause_max) if recurs else self._pause
        self._admitted.put(topic, (now, pause), self._topics_max)
        return True
