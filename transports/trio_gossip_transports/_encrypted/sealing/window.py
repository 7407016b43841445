"""A sliding anti-replay window over one sender's packet counters, as in DTLS (RFC 6347)."""

from __future__ import annotations

from typing import Final

WINDOW: Final = 4096
"""Number of counters tracked, up to the highest received. Older packets are dropped as
``replayed``. A sender uses one counter for all receivers, so the window spans 4,096 of the
*sender's* packets.
"""

_MASK: Final = (1 << WINDOW) - 1


class Window:
    """The highest counter received, and a bitmap of the last ``WINDOW`` counters.

    Each counter is accepted once. Call :meth:`is_new` before decrypting a packet, and :meth:`admit`
    once the packet has proved authentic.
    """

    __slots__ = ("_highest", "_seen")

    def __init__(self) -> None:
        self._highest = -1
        self._seen = 0

    def is_new(self, counter: int) -> bool:
        """Return whether ``counter`` has not been seen and is not older than the window."""
        age = self._highest - counter
        if age < 0:
            return True
        return age < WINDOW and not self._seen >> age & 1

    def admit(self, counter: int) -> None:
        """Record the counter of an authentic packet for which :meth:`is_new` returned True."""
        ahead = counter - self._highest
        if ahead > 0:
            # A jump past the whole window clears it. Avoid the shift then, which could be huge.
            self._seen = 1 if ahead >= WINDOW else (self._seen << ahead | 1) & _MASK
            self._highest = counter
        elif ahead > -WINDOW:
            self._seen |= 1 << -ahead
