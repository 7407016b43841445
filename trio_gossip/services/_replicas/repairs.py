"""The schedule of a holder's exchanges of snapshots.

All members rank each other alike, and repair through the first holder. A holder that learns
something in a repair announces that, and the others pull from it. Such a pull announces nothing, so
every repair ends.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip.services._replicas.search import Goal
from trio_gossip.services._replicas.wire import Verb

if TYPE_CHECKING:
    from collections.abc import Sequence
    from random import Random

GATHER_SECONDS: Final = 1.0
"""Seconds between a reason for an exchange and the exchange, which serves all reasons so far."""

RETRY_SECONDS_MAX: Final = 60.0
"""Maximum seconds before a replica repeats a failed exchange. The pause doubles up to this."""

EXCHANGE_SECONDS: Final = 30.0
"""Initial time limit of a repair, in seconds. Each timeout doubles it."""

UNREACHED_MAX: Final = 10
"""Number of a replica's repairs in a row that may reach no holder, as while a peer restarts.
Further ones are logged and counted (``replica_exchange_failed``).
"""


@attrs.frozen
class DueExchange:
    """An exchange that is due.

    Attributes:
        peers: The candidates, in the order in which they are asked.
        goal: Which of them to choose.
        push: The verb that sends this member's snapshot, or None to pull only.
    """

    peers: Sequence[str]
    goal: Goal
    push: Verb | None


class Repairs:
    """The decisions about one replica's exchanges, of which one runs at a time.

    Attributes:
        time_limit: The seconds that the next exchange may take.
    """

    def __init__(self, interval: float, rng: Random, now: float) -> None:
        self.time_limit = EXCHANGE_SECONDS
        self._interval = interval
        self._rng = rng
        self._repair_at = math.inf
        self._periodic_at = self._next_period(now)
        self._pull_at: dict[str, float] = {}
        """For each peer that has announced a change, the time at which to pull from it."""
        self._failed_at: dict[str, float] = {}
        """The peers with which an exchange has failed since the last one that succeeded."""
        self._retry_seconds = GATHER_SECONDS
        self._unreached = 0
        self._was_pulled = False

    def _next_period(self, now: float) -> float:
        return now + self._interval * self._rng.uniform(0.75, 1.25)

    # -- reasons for an exchange --------------------------------------------------------

    def request(self, now: float) -> None:
        """Schedule a repair, because this member or its peers may have missed something."""
        self._repair_at = min(self._repair_at, now + GATHER_SECONDS)

    def on_announcement(self, peer: str, now: float) -> None:
        """Schedule a pull from a peer that has learned something."""
        self._pull_at.setdefault(peer, now + GATHER_SECONDS)

    def on_peer_gone(self, peer: str, now: float) -> None:
        """Forget a peer, and look elsewhere for what it has announced."""
        self._failed_at.pop(peer, None)
        if self._pull_at.pop(peer, None) is not None:
            self.request(now)

    # -- starting an exchange -----------------------------------------------------------

    @property
    def due_at(self) -> float:
        return min(self._repair_at, self._periodic_at, *self._pull_at.values())

    def take(self, ranked: Sequence[str], now: float) -> DueExchange:
        """Remove the earliest exchange from the schedule, given the peers in order of rank."""
        due_at = self.due_at
        if due_at == self._repair_at:
            self._repair_at = math.inf
            return DueExchange(self._failed_last(ranked), Goal.FIRST_HOLDER, Verb.REPAIR)
        if due_at == self._periodic_at:
            self._periodic_at = self._next_period(now)
            return DueExchange(self._rng.sample(ranked, len(ranked)), Goal.ANY_HOLDER, Verb.PUSH)
        announcer = next(iter(self._pull_at))
        del self._pull_at[announcer]
        return DueExchange([announcer], Goal.ANY_HOLDER, None)

    def _failed_last(self, peers: Sequence[str]) -> list[str]:
        """Reorder peers, so that one broken holder does not get every attempt."""
        return sorted(peers, key=lambda peer: self._failed_at.get(peer, -math.inf))

    # -- announcing ---------------------------------------------------------------------

    def on_pulled(self) -> None:
        """Record that a peer has compared its state with this member's."""
        self._was_pulled = True

    def announces_pull(self, exchange: DueExchange, *, outranks_peer: bool) -> bool:
        """Return whether to announce that a pull has changed this member's state.

        The peer's own push to the first holder will change nothing now, so those that have already
        pulled from here would never learn of it. Nobody has pulled from a newcomer, whose join
        would otherwise cost a snapshot for each member of a busy cluster.
        """
        return exchange.push is Verb.REPAIR and outranks_peer and self._was_pulled

    # -- the end of an exchange ---------------------------------------------------------

    def on_transfer(self, seconds: float) -> None:
        """Fit the time limit to an exchange that has carried snapshots."""
        self.time_limit = max(EXCHANGE_SECONDS, 2 * seconds)

    def on_timeout(self) -> None:
        """Give the next exchange more time, since the link may only be slow."""
        self.time_limit *= 2

    def on_success(self, exchange: DueExchange, now: float, *, has_skipped: bool) -> None:
        """Record an exchange. ``has_skipped`` says that it has passed over a silent peer."""
        self._unreached = 0
        self._failed_at.clear()
        if exchange.goal is not Goal.FIRST_HOLDER:
            return
        if has_skipped:  # the others may be repairing through that peer
            self._retry(now)
        else:
            self._retry_seconds = GATHER_SECONDS

    def on_unreached(self, now: float) -> bool:
        """Repeat an exchange that has reached no holder, and return whether to report it."""
        self.request(now)
        self._unreached += 1
        return self._unreached > UNREACHED_MAX

    def on_failure(self, peer: str | None, now: float) -> None:
        """Repeat an exchange that has failed, ever more rarely, since each may cost snapshots."""
        if peer is not None:  # only for the type: no peer's rank depends on a key of None
            self._failed_at[peer] = now
        self._retry(now)

    def _retry(self, now: float) -> None:
        self._repair_at = min(self._repair_at, now + self.next_pause())

    def next_pause(self) -> float:
        """Return the seconds to wait after one more failure."""
        self._retry_seconds = min(2 * self._retry_seconds, RETRY_SECONDS_MAX)
        return self._retry_seconds
