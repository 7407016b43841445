"""Sequence numbers of broadcasts, and duplicate detection.

A broadcast is identified by its origin, the origin's epoch, and a counter. ``BroadcastSequence``
numbers this member's broadcasts, and ensures that no other process uses up those numbers.
``DuplicateFilter`` ensures that each received broadcast is delivered at most once.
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
"""Alignment of initial counters. Each process starts counting just above a multiple of this number,
so receivers can recognize its first broadcast.
"""


class BroadcastSequence:
    """The counter of this member's broadcasts, which moves to a new epoch when necessary.

    A member that has seen a higher number under our name than we have used would discard our
    broadcasts as old. That number may come from an earlier process with our name, from a concurrent
    process with our name, or from a forger. In each case we take a new incarnation and use it as
    the epoch, in which no other process has used any numbers.

    Attributes:
        last: The counter of the last broadcast.
    """

    def __init__(self, context: Context, refutation: Refutation) -> None:
        self._context = context
        self._refutation = refutation
        self._next_bid = -math.inf
        self.last = 0

    def observe(self, epoch: int, counter: int) -> None:
        """Check a number that a peer has seen under our name, and change the epoch if it is ahead.

        The number is almost always an echo of one of our own broadcasts.
        """
        context = self._context
        if (epoch, counter) <= (context.epoch, self.last) or epoch > context.me.proven:
            # An epoch above our incarnation is accepted only by a member that also has that higher
            # incarnation on record for us. Refuting that claim changes the epoch too.
            return
        is_gone = context.leaving or context.me.member.state is MemberState.LEFT
        # The rate is limited, because two processes with the same name would otherwise outbid each
        # other as fast as the network allows.
        if is_gone or context.now < self._next_bid:
            return
        incarnation = context.me.proven + 1
        if self._refutation.raise_incarnation(incarnation):
            self._next_bid = context.now + context.config.gossip_interval
            context.epoch = incarnation
            context.counters.increment("broadcast_outnumbered")


WINDOW: Final = 1024
"""Size of the window, per origin, within which broadcasts may arrive out of order. Older broadcasts
are discarded: they may have been delivered already, and a duplicate is worse than a loss for a
best-effort message.
"""

JUMP_MAX: Final = 2**20
"""Maximum distance by which a broadcast's counter may exceed the highest counter seen from its
origin. A broadcast that is further ahead is discarded, because it cannot have overtaken a million
others.
"""

ORIGINS_MAX: Final = 4096
"""Maximum number of origins for which duplicates are tracked. Beyond the limit, the least recently
seen origin is forgotten, so a very late copy of its broadcast could be delivered twice.
"""


def _ignore(origin: str, epoch: int, first: int, last: int) -> None:
    """Ignore skipped counters."""


class DuplicateFilter:
    """A sliding window of counters for each origin, like the replay window of DTLS.

    Expiry by time would be wrong: gossip that is delayed beyond the limit would be delivered twice,
    a bug that ScaleCube shipped. The epoch distinguishes a restarted origin, whose counter starts
    again.

    Args:
        skipped: Called with the origin, the epoch, and the first and last counter of a range that a
            broadcast has skipped. Counters before the first broadcast seen in an epoch are not
            reported.
    """

    __slots__ = ("_skipped", "_windows")

    def __init__(self, skipped: Callable[[str, int, int, int], None] = _ignore) -> None:
        self._skipped = skipped
        self._windows: LRUDict[str, tuple[int, int, int]] = LRUDict()
        """For each origin: its epoch, its highest counter, and a bitmap in which bit ``i`` is set
        if the counter ``highest - i`` was seen. The tuples are plain, as each broadcast makes one.
        """

    def is_new(self, origin: str, epoch: int, counter: int) -> bool:
        """Record a broadcast, and return True at most once for each (origin, epoch, counter)."""
        found = self._windows.get(origin)
        if found is None or found[0] < epoch:
            # The first broadcast of an origin or of a newer epoch starts a new window.
            self._windows.put(origin, (epoch, counter, 1), ORIGINS_MAX)
            return True
        known_epoch, highest, bits = found
        if epoch < known_epoch:
            return False  # The window of that epoch is gone, so this may be a duplicate.
        self._windows.move_to_end(origin)
        if counter - highest > JUMP_MAX:
            return False  # Moving the window that far would discard the origin's real broadcasts.
        if counter > highest:
            # Slide the window. After a jump past its whole width, only the new counter is in it.
            shift = counter - highest
            bits = (bits << shift | 1) & ((1 << WINDOW) - 1) if shift < WINDOW else 1
            self._windows[origin] = (epoch, counter, bits)
            if shift > 1:
                self._skipped(origin, epoch, highest + 1, counter - 1)
            return True
        age = highest - counter
        # A counter below the window may have been delivered, and a duplicate is worse than a loss.
        if age >= WINDOW or bits >> age & 1:
            return False
        self._windows[origin] = (epoch, highest, bits | 1 << age)
        return True

    def knows(self, origin: str, epoch: int) -> bool:
        """Return whether a broadcast from ``origin`` has been seen in this epoch or a later one."""
        return self._windows.get(origin, (0, 0, 0))[0] >= epoch

    def missing(self, origin: str, epoch: int, first: int, mask: int) -> int:
        """Return the bits of ``mask`` whose broadcasts are missing and could still be delivered.

        Bit ``i`` stands for counter ``first + i``.
        """
        known_epoch, highest, bits = self._windows.get(origin, (0, 0, 0))
        if known_epoch != epoch:
            return 0
        for at in range(mask.bit_length()):
            age = highest - first - at
            if age >= WINDOW or (age >= 0 and bits >> age & 1):
                mask &= ~(1 << at)
        return mask
