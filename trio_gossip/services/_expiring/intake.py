"""When a member compares its expiring keys with which peer, and when it has caught up."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.services._expiring.channels import Phase, Report
from trio_gossip.services._state.catch_up import STALL_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip.services._expiring.channels import Receiver

COMPARE_SECONDS: Final = 10.0
"""Seconds between two routine comparisons of expiring maps. The peers take turns."""


class Intake:
    """The comparisons of one member. They run one at a time, so that it fetches each key once.

    Attributes:
        receivers: The connection from each peer, least recently compared first.
    """

    def __init__(self, bump: Callable[[str], None]) -> None:
        self.bump = bump
        self.receivers: dict[str, Receiver] = {}
        self._current: Receiver | None = None
        self._chunks = 0
        self._progress_at = -math.inf

    def doubt(self) -> None:
        """Compare with all peers again."""
        for each in self.receivers.values():
            each.doubt()

    def advance(self, now: float) -> float:
        """Start a comparison if one is due, and return the time at which to call again."""
        receivers = self.receivers
        current = self._current
        if current and current.is_comparing and not current.is_closed:
            if current.chunks != self._chunks:
                self._chunks = current.chunks
                self._progress_at = now
            if now < self._progress_at + STALL_SECONDS:
                return self._progress_at + STALL_SECONDS
        due = [each for each in receivers.values() if each.phase is Phase.DUE]
        if not due and now < self._progress_at + COMPARE_SECONDS:
            return self._progress_at + COMPARE_SECONDS
        due = due or [each for each in receivers.values() if each.phase is Phase.DONE]
        if not due:
            return now + COMPARE_SECONDS
        self._current = receivers[due[0].peer] = receivers.pop(due[0].peer)
        self._chunks = self._current.chunks
        self._progress_at = now
        self.bump("expiring_comparisons")
        self._current.compare()
        return now + STALL_SECONDS

    def _done(self) -> dict[str, Receiver]:
        return {name: it for name, it in self.receivers.items() if it.phase is Phase.DONE}

    @property
    def is_supplied(self) -> bool:
        """Return whether a peer that is not behind, and whose clock agrees, has sent its keys."""
        return any(not (it.is_skewed or Report.BEHIND in it.report) for it in self._done().values())

    def awaited(self, peers: Iterable[str], now: float) -> list[str]:
        """Return the peers for which a member that is behind must wait.

        Any of them may have a write that is still on its way. Silent ones are passed over only if
        the member is supplied.
        """
        if self.is_supplied and now >= self._progress_at + STALL_SECONDS:
            return []
        return sorted(set(peers).difference(self._done()))
