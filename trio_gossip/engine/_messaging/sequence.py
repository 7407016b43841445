"""The numbers of broadcasts: our own, which nobody else may use up, and those that were delivered,
each once.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip._model.members import MemberState
from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.engine._claims.refutation import Refutation
    from trio_gossip.engine._context import Context

LIFE_STEP: Final = 1000
"""A life numbers its broadcasts from a multiple of this on, so that its first one can be told."""


class Numbers:
    """Counts the broadcasts of this member, under another epoch when that is needed.

    A member that has heard a higher number than we gave takes all that we send for old. It may be
    of a former life of ours, of a twin or of a forger; in each case a new incarnation outbids it,
    and the numbers under that one are ours alone.

    Attributes:
        last: the counter of the last broadcast.
    """

    def __init__(self, context: Context, refutation: Refutation) -> None:
        self._context = context
        self._refutation = refutation
        self._next_bid = -math.inf
        self.last = 0

    def heard(self, epoch: int, counter: int) -> None:
        """Others know a broadcast of this number in our name: nearly always an echo."""
        context = self._context
        if (epoch, counter) <= (context.epoch, self.last) or epoch > context.me.proven:
            # The second is believed by nobody, or by a member that holds a higher incarnation
            # against us: to refute that changes the epoch as well.
            return
        is_gone = context.leaving or context.me.member.state is MemberState.LEFT
        # Not in a hurry: two twins would outbid each other as fast as the network is.
        if is_gone or context.now < self._next_bid:
            return
        incarnation = context.me.proven + 1
        if self._refutation.bid(incarnation):
            self._next_bid = context.now + context.config.gossip_interval
            context.epoch = incarnation
            context.counters.increment("broadcast_outnumbered")


WINDOW: Final = 1024
"""Broadcasts of one origin that may overtake each other. Older ones are not delivered: they
may have been delivered before, and twice is worse than never for a best-effort message."""

JUMP_MAX: Final = 2**20
"""How far the number of a broadcast may be above the last one of its origin. One further ahead did
not overtake a million others, and is not delivered."""

ORIGINS_MAX: Final = 4096
"""Origins of broadcasts that are remembered. Beyond it the one not heard for longest is forgotten:
a very late copy of its message could come twice."""


def _ignore(origin: str, epoch: int, first: int, last: int) -> None:
    """Nobody listens."""


class Seen:
    """A sliding window of counters for each origin, as DTLS keeps for replays.

    A time limit would be wrong: gossip that is delayed beyond it is delivered twice (a bug
    that ScaleCube shipped). ``epoch`` tells a restarted origin, whose counter starts again.

    Args:
        skipped: told of the counters that one has overtaken, by origin, epoch, first and last.
            What came before the first broadcast that was heard of an origin is none of them.
    """

    __slots__ = ("_skipped", "_windows")

    def __init__(self, skipped: Callable[[str, int, int, int], None] = _ignore) -> None:
        self._skipped = skipped
        self._windows: LRUDict[str, tuple[int, int, int]] = LRUDict()

    def is_new(self, origin: str, epoch: int, counter: int) -> bool:
        """Note a broadcast; True exactly once for each (origin, epoch, counter)."""
        found = self._windows.get(origin)
        if found is None or found[0] < epoch:
            self._windows.put(origin, (epoch, counter, 1), ORIGINS_MAX)
            return True
        known_epoch, highest, bits = found
        if epoch < known_epoch:
            return False
        self._windows.move_to_end(origin)
        if counter - highest > JUMP_MAX:
            return False
        if counter > highest:
            shift = counter - highest
            bits = (bits << shift | 1) & ((1 << WINDOW) - 1) if shift < WINDOW else 1
            self._windows[origin] = (epoch, counter, bits)
            if shift > 1:
                self._skipped(origin, epoch, highest + 1, counter - 1)
            return True
        age = highest - counter
        if age >= WINDOW or bits >> age & 1:
            return False
        self._windows[origin] = (epoch, highest, bits | 1 << age)
        return True

    def knows(self, origin: str, epoch: int) -> bool:
        """Whether a broadcast of this life of an origin, or of a later one, was heard."""
        return self._windows.get(origin, (0, 0, 0))[0] >= epoch

    def lacking(self, origin: str, epoch: int, first: int, mask: int) -> int:
        """The bits of ``mask`` whose broadcasts have not come and could still be delivered; bit
        ``i`` stands for the counter ``first + i``.
        """
        known_epoch, highest, bits = self._windows.get(origin, (0, 0, 0))
        if known_epoch != epoch:
            return 0
        for at in range(mask.bit_length()):
            age = highest - first - at
            if age >= WINDOW or (age >= 0 and bits >> age & 1):
                mask &= ~(1 << at)
        return mask
