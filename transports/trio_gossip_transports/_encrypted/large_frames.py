"""The limits on large frames in memberlist's format, which are buffered before they are verified.

Anybody who reaches the port can send one, so accepted streams share a budget. A stream asks for
room only after ``LARGE_BYTES`` have arrived, so an announcement alone keeps nobody waiting. Dialled
streams are exempt: outsiders cannot open those, and so cannot delay this member's own push/pull.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._util.frame_budget import LARGE_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._util.frame_budget import FrameBudget, Reservation
    from trio_gossip_transports._encrypted.sealing.memberlist_streams import MemberlistStreamSealer
    from trio_gossip_transports._encrypted.sealing.streams import SealedStreamError

BUDGET_BYTES: Final = 160 * 1024 * 1024
"""Maximum total size of the large frames that are arriving or unread. Further ones wait."""

STALL_SECONDS: Final = 30.0
"""Time without room or new bytes after which a large frame breaks its stream. It is memberlist's
longest default timeout. A member also limits the time for the whole frame, to ``stream_timeout``.
"""

_STALLED: Final = "has not completed a large frame, so the frame is dropped"
_NO_ROOM: Final = "has sent a large frame while others took all the room, so the frame is dropped"


class LargeFrameGate:
    """The reservation of one accepted stream, which lasts until its frame has been read.

    ``on_dropped`` is called with the reason if a large frame is given up.
    """

    def __init__(
        self,
        budget: FrameBudget,
        sealer: MemberlistStreamSealer,
        on_dropped: Callable[[SealedStreamError], None],
    ) -> None:
        self._budget = budget
        self._sealer = sealer
        self._on_dropped = on_dropped
        self._reservation: Reservation | None = None
        self._arrived = 0
        """The bytes of the frame that had arrived when the deadline was set."""
        self.deadline = math.inf
        """The time by which more of the current frame must arrive."""

    @property
    def is_needed(self) -> bool:
        """Return whether a large frame is arriving, so that reads must pass this gate."""
        return self._sealer.buffered > LARGE_BYTES

    async def wait_for_room(self) -> None:
        """Wait until the frame may be read on. A cancelled wait keeps its place in the queue."""
        if self._reservation is None:
            self._reservation = self._budget.reserve(self._sealer.announced)
            self._arrived = 0
        if self._sealer.buffered > self._arrived:
            self._arrived = self._sealer.buffered
            self.deadline = trio.current_time() + STALL_SECONDS
        with trio.move_on_at(self.deadline):
            await self._reservation.wait_over.wait()

    def release(self) -> None:
        """Free the room of a frame that has been read."""
        if self._reservation is not None:
            self._budget.release(self._reservation)
            self._reservation = None

    def close(self) -> None:
        """Free the room, and drop and report a frame that is incomplete."""
        reservation = self._reservation
        if reservation is not None and self.is_needed:
            flaw = _STALLED if reservation.wait_over.is_set() else _NO_ROOM
            self._on_dropped(self._sealer.abandon(flaw))
        self.release()
