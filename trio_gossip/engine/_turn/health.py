"""When this member should not trust its own judgement of others: it is slow, it hears nobody, or
much of what it sends gets lost.
"""

from __future__ import annotations

import math
from itertools import islice
from typing import TYPE_CHECKING, Final

from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip._model.config.settings import Config

STALL_SECONDS: Final = 0.2
"""A stall of this process beyond so many seconds holds back its verdicts for a while."""

HOLD_MIN: Final = 0.3
"""Least seconds for which they are held back."""


def _ignored(_: bool) -> None:
    """Until somebody wants to know."""


class Guard:
    """Two signs that the fault is ours: this process stood still, or nobody at all answers.

    Args:
        changed: told when this member begins or ceases to take itself for cut off.

    Attributes:
        hold: engine time before which nobody is declared failed.
        stall: seconds for which this process stood still last.
        isolated_since: when the rounds without any answer began that are going on.
    """

    __slots__ = (
        "_changed",
        "_hold_max",
        "_limit",
        "_patience",
        "_silent_rounds",
        "hold",
        "isolated_since",
        "stall",
    )

    def __init__(self, config: Config, changed: Callable[[bool], None] = _ignored) -> None:
        self._limit = config.isolate_after
        self._hold_max = config.stall_hold
        self._patience = config.max_factor * config.floor_silent
        self._silent_rounds = 0
        self.hold = -math.inf
        self.stall = 0.0
        self._changed = changed
        self.isolated_since = math.inf

    def stalled(self, seconds: float, now: float) -> None:
        """This process just stood still for ``seconds``."""
        if seconds > STALL_SECONDS:
            wait = min(max(seconds, HOLD_MIN), self._hold_max)
            self.hold = max(self.hold, now + wait)
            self.stall = seconds

    def silent(self, now: float) -> None:
        """A round ended in which neither the target nor any helper was heard of."""
        if not self._silent_rounds:
            self.isolated_since = now
        self._silent_rounds += 1
        if self._silent_rounds == self._limit:
            self._changed(True)

    def heard(self) -> None:
        """Somebody answered a question: there is a way out and back."""
        was_isolated = self.isolated
        self._silent_rounds = 0
        self.isolated_since = math.inf
        if was_isolated:
            self._changed(False)

    @property
    def trusted_at(self) -> float:
        """Engine time from which our own findings count although nobody confirms them: it may be
        that all the others are gone. In the past while we are not isolated.
        """
        return self.isolated_since + self._patience if self.isolated else -math.inf

    @property
    def isolated(self) -> bool:
        """True when so many rounds in a row were silent that we take ourselves for cut off."""
        return self._silent_rounds >= self._limit


class Awareness:
    """A score from 0, healthy, to ``limit - 1``; slow nodes give others more time."""

    __slots__ = ("_limit", "score")

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self.score = 0

    def apply(self, delta: int) -> None:
        """Add to the score, within its bounds."""
        self.score = min(max(self.score + delta, 0), self._limit - 1)

    def scale(self, seconds: float) -> float:
        """Stretch a time by the score plus one."""
        return seconds * (self.score + 1)


WEIGHT: Final = 1.0 / 16.0
"""Of the latest probe in the average: some fifteen probes count."""

LOSSY: Final = 0.2
"""Share of probes without a direct answer from which on the network loses packets. A probe needs
two packets, so that this is one packet of ten. One dead member among many stays far below."""


class Losses:
    """The share of probes of the last while that had no direct answer in time.

    Attributes:
        share: from 0.0 to 1.0; an average in which each probe counts less than the next one.
    """

    __slots__ = ("share",)

    def __init__(self) -> None:
        self.share = 0.0

    def record(self, *, lost: bool) -> bool:
        """A direct probe was answered or not; True when :attr:`is_lossy` has changed."""
        before = self.is_lossy
        self.share += WEIGHT * (lost - self.share)
        return self.is_lossy != before

    @property
    def is_lossy(self) -> bool:
        """True when so much is lost that news has to be told more often."""
        return self.share > LOSSY


MEMBER_STREAK: Final = 2
"""So many probes in a row of a member were answered by stream alone, and no datagrams are taken to
pass: a single one may have lost its own."""

PATHS_MAX: Final = 4096
"""Members of which it is remembered how they answered. Beyond it the one that answered longest ago
is forgotten: datagrams are taken to pass until its next answers."""


CLUSTER_STREAK: Final = 8
"""So many answers in a row, of whatever members, came by stream alone, and datagrams are taken to
reach nobody, but for members that have answered one."""


class Paths:
    """On which ways members answer our probes: by datagram, or by stream alone."""

    __slots__ = ("_by_stream", "_streak")

    def __init__(self) -> None:
        self._by_stream: LRUDict[str, int] = LRUDict()
        """How many of the last answers of a member came by stream, since one came by datagram."""
        self._streak = 0
        """The same for all together."""

    def answered(self, name: str, *, by_stream: bool) -> None:
        """A member has answered a probe."""
        before = self._by_stream.get(name, 0)
        self._by_stream.put(name, before + 1 if by_stream else 0, PATHS_MAX)
        self._streak = self._streak + 1 if by_stream else 0

    def may_lack_datagrams(self, name: str) -> bool:
        """True when the last probe was answered by stream alone: perhaps no datagrams pass."""
        return self._by_stream.get(name, self._streak // CLUSTER_STREAK) > 0

    def lacks_datagrams(self, name: str) -> bool:
        """True when that is certain."""
        enough = 1 if self._streak >= CLUSTER_STREAK else MEMBER_STREAK
        return self._by_stream.get(name, self._streak // CLUSTER_STREAK) >= enough

    def latest(self, count: int) -> Iterable[str]:
        """The members that answered last, the latest first."""
        return islice(reversed(self._by_stream), count)
