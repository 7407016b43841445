"""The choice of a peer, from what the peers say about their copies of a replica."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from trio_gossip.services._replicas.wire import Status

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence


class Goal(Enum):
    """The peer that a search looks for."""

    ANY_HOLDER = auto()
    """The holder that responds first."""
    FIRST_HOLDER = auto()
    """The holder that is listed first, even if a nearer one responds sooner. Otherwise two distant
    sites would each repair among themselves after a partition.
    """
    HEIR = auto()
    """The first to respond among those that hold or load. A drain has no time to prefer one."""


class NoStatus(Enum):
    """The reason why a peer's status is unknown. Such a peer may hold the state."""

    PENDING = auto()
    SILENT = auto()
    LEAVING = auto()


def waves(peers: Sequence[str]) -> Iterator[Sequence[str]]:
    """Yield the peers to ask together, each time as many as before in total.

    The first peer usually suffices, but a drain has no time to ask a large cluster one by one.
    """
    asked = 0
    while wave := peers[asked : max(1, 2 * asked)]:
        yield wave
        asked += len(wave)


class Search:
    """One round of asking peers for their status."""

    def __init__(self, peers: Sequence[str], goal: Goal) -> None:
        self.found: str | None = None
        self._goal = goal
        self._results: dict[str, Status | NoStatus] = dict.fromkeys(peers, NoStatus.PENDING)
        self._wanted = {Status.HOLDING, Status.LOADING} if goal is Goal.HEIR else {Status.HOLDING}
        self.has_candidate = False
        """Whether a suitable peer has responded, so that no further one needs to be asked."""

    def record(self, peer: str, result: Status | NoStatus) -> None:
        """Record the end of the call to a peer."""
        self._results[peer] = result
        if result in self._wanted:
            self.has_candidate = True
        if self.has_candidate:  # a fast path: without a candidate, nobody would be chosen
            self.found = self._choose()

    def _choose(self) -> str | None:
        for peer, result in self._results.items():
            if result in self._wanted:
                return peer
            if result is NoStatus.PENDING and self._goal is Goal.FIRST_HOLDER:
                break
        return None

    @property
    def silent(self) -> list[str]:
        """Return the peers that were passed over because they gave no usable response."""
        silent: list[str] = []
        for peer, result in self._results.items():
            if peer == self.found:
                break
            if result is NoStatus.SILENT:
                silent.append(peer)
        return silent

    def doubt(self, peers: Sequence[str]) -> str | None:
        """Return why one of the peers may hold the state although none was found, or None.

        Args:
            peers: The current peers. One that has joined during the search was not asked.
        """
        results = dict.fromkeys(peers, NoStatus.PENDING) | self._results
        unknown = [peer for peer, result in results.items() if isinstance(result, NoStatus)]
        return f"no response from {', '.join(unknown)}" if unknown else None
