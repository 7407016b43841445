"""Fetching the state: whom a member that is behind asks, its transfers, and its patience.

``catch_up.py`` decides when a wait begins and ends.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.services._state.holders import FIRST_KEYS_SECONDS
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from trio_gossip._util.lru import LRUDict
    from trio_gossip.engine._service import Host
    from trio_gossip.services._state.ages import Ages
    from trio_gossip.services._state.holders import FirstKeys
    from trio_gossip.services._state.plane import StatePlane
    from trio_gossip.services._state.status import PeerStatus

FIRST_POLL_SECONDS: Final = 0.02
"""Seconds until a member that lacks the state asks a peer. The pause then doubles, up to
``STALL_SECONDS``. In a large cluster, all members together ask about 200 times a second.
"""

PATIENCE_SECONDS: Final = 5.0
"""Seconds without progress after which a member stops waiting for the state, and becomes ready. A
transfer is never cut off while it receives responses.
"""

WAIT_SECONDS_MAX: Final = 60.0
"""Maximum seconds for which a peer that is itself joining or fetching counts as progress, for a
member that has a copy to continue with.
"""

STALL_SECONDS: Final = 1.0
"""Seconds without a response from one peer after which another is asked for the state as well."""

TRANSFERS_MAX: Final = 2
"""Maximum number of peers from which a member fetches the state at once. Others are not asked."""

FAILURES_MAX: Final = 8
"""Maximum number of broken transfers that count as progress in one wait for the state."""

_POLL_SECONDS_PER_MEMBER: Final = 0.005


class Wait:
    """One period of being behind. Times are engine times.

    Args:
        first_keys: Says whether the member has had no keys, and whom it then waits for.

    Attributes:
        began: When the member fell behind.
        give_up_at: When it stops waiting, unless there is progress before then.
        source: The peer to ask next, or None for any.
        witnesses: The peers whose records it needs, whatever other peers have shown.
        wanted_since: When the older state that this member has heard of began. It is infinity
            while the member only has doubts.
        pause: The seconds between two requests for a status.
        asked: The peers whose status is outstanding, each with the time of the request.
        transfers: The peers whose records are being fetched.
        holders: The peers that have shown shared keys and have yet to deliver them, if the member
            has had none. They stay listed when they fail.
    """

    def __init__(
        self, host: Host, planes: Sequence[StatePlane], ages: Ages, first_keys: FirstKeys
    ) -> None:
        self._host = host
        self._planes = planes
        self._ages = ages
        self._first_keys = first_keys
        self.began = host.now
        self.give_up_at = host.now + PATIENCE_SECONDS
        self.source: str | None = None
        self.witnesses: set[str] = set()
        self.wanted_since = math.inf
        self.pause = FIRST_POLL_SECONDS
        self.has_asked = False
        self.asked: dict[str, float] = {}
        self.transfers: set[str] = set()
        self.holders: set[str] = set()
        self._failures = 0
        """The number of transfers that have broken off after some responses."""
        self._responses = 0
        """The planes' count of responses at ``_responded_at``."""
        self._responded_at = -math.inf
        """When a transfer last began, or was last seen to make progress."""

    @property
    def wants_older_state(self) -> bool:
        """Return whether the member knows that older state exists, and does not merely doubt."""
        return self.wanted_since < math.inf

    # -- what peers have to offer ---------------------------------------------------------

    def has_enough(self, peer: str, status: PeerStatus) -> bool:
        """Return whether having all records of a peer would end the wait."""
        # A holder's age stands still while it is paused. It then seems too young, or is itself
        # behind, because this member tells it of older state, which is its own.
        if peer in self.holders and status.phase in (CatchUpPhase.SETTLED, CatchUpPhase.BEHIND):
            return True
        if status.phase is CatchUpPhase.UNKNOWN:
            # At most its empty scopes are known, and it counts as having caught up. But
            # without shared keys it cannot be the holder of the older state.
            return Scope.SHARED not in status.empty or not self.wants_older_state
        if status.phase is not CatchUpPhase.SETTLED:
            return False  # the peer may lack state itself
        return not self._ages.is_older(self.wanted_since, than=self._ages.since_of(status))

    def note_holder(self, peer: str, status: PeerStatus) -> None:
        """Record whether a peer can deliver this member's first keys."""
        if status.phase is CatchUpPhase.UNKNOWN or Scope.SHARED in status.empty:
            self.holders.discard(peer)  # it may have restarted
        elif self._first_keys.are_missing() and self.has_enough(peer, status):
            self.holders.add(peer)

    def awaited_holders(self) -> list[str]:
        """Return the peers that may yet deliver this member's first keys."""
        return self._first_keys.awaited(self.holders, self._host.now - self.began)

    # -- patience -------------------------------------------------------------------------

    def extend(self) -> None:
        """Restart the patience, unless transfers keep breaking off and might do so for ever."""
        if self._failures <= FAILURES_MAX:
            self.give_up_at = self._host.now + PATIENCE_SECONDS

    def expect_records(self, phase: CatchUpPhase | None = None) -> None:
        """Count records on their way as progress, but not for ever, as a peer may never finish.

        ``phase`` is the one that the peer has just reported, if it has.
        """
        if not self._first_keys.are_missing():
            limit = WAIT_SECONDS_MAX
        elif phase is CatchUpPhase.JOINING:
            limit = math.inf  # only a wait for DNS keeps a peer joining for long, and has no limit
        else:
            limit = FIRST_KEYS_SECONDS
        until = min(self._host.now + PATIENCE_SECONDS, self.began + limit)
        self.give_up_at = max(self.give_up_at, until)

    def notice_progress(self) -> None:
        """Extend the wait if a transfer is running, and responses have arrived since last time."""
        if self.transfers and self._responses != self._count_responses():
            self._responses = self._count_responses()
            self._responded_at = self._host.now
            self.extend()

    def _count_responses(self) -> int:
        return sum(plane.responses for plane in self._planes)

    @property
    def _is_stalled(self) -> bool:
        """Return whether no progress has been noticed for ``STALL_SECONDS``."""
        return self._host.now - self._responded_at >= STALL_SECONDS

    # -- polls ----------------------------------------------------------------------------

    def back_off(self) -> float:
        """Lengthen the pause, and return the seconds until the next poll."""
        self.pause = min(2 * self.pause, STALL_SECONDS)
        # All members may be behind at once, so each one asks less often in a larger cluster.
        return max(self.pause, _POLL_SECONDS_PER_MEMBER * self._host.active)

    @property
    def may_ask(self) -> bool:
        """Return whether time is left, and each running transfer and request has stalled."""
        now = self._host.now
        if self.transfers and not self._is_stalled:
            return False
        if any(now - asked_at < STALL_SECONDS for asked_at in self.asked.values()):
            return False
        return now < self.give_up_at  # after that, the wait only lets its transfers end

    def choose_peer(self, store_owner: str | None, recent: LRUDict[str, None]) -> str | None:
        """Return the source, or else the peer that appeared last, or else a random one, if any.

        Args:
            store_owner: The peer whose unread store is awaited. It takes the place of the source.
                If there is none, a witness does.
            recent: The peers that became active last. Each one that is tried is removed.
        """
        busy = {self._host.name, *self.asked, *self.transfers}
        peer = self.source
        if store_owner is not None:
            peer = store_owner
        elif witnesses := sorted(self.witnesses - busy):
            peer = self._host.rng.choice(witnesses)  # one that is itself fetching delays no other
        while (peer is None or peer in busy) and recent:
            peer, _ = recent.popitem()
        if peer is None or peer in busy:
            others = [member.name for member in self._host.members() if member.name not in busy]
            return self._host.rng.choice(others) if others else None
        return peer

    # -- transfers ------------------------------------------------------------------------

    @property
    def has_room_for_transfer(self) -> bool:
        # One transfer brings everything, so another is started only if that one has stalled.
        transfers_max = TRANSFERS_MAX if self._is_stalled else 1
        return len(self.transfers) < transfers_max

    def start_transfer(
        self, peer: str, status: PeerStatus, ended: Callable[[bool, bool], None]
    ) -> None:
        """Compare with a peer in each scope that is not empty on both sides.

        ``ended`` is called with whether all records have arrived, and whether any response has.
        """
        responses_at_start = self._count_responses()
        planes = [
            plane
            for scope, plane in zip(Scope, self._planes, strict=True)
            if scope not in status.empty or not plane.is_empty
        ]
        results: list[bool] = []

        def scope_ended(has_succeeded: bool) -> None:
            results.append(has_succeeded)
            if len(results) < len(planes):
                return  # the other scope is still being compared
            self.transfers.discard(peer)
            has_responded = self._count_responses() != responses_at_start
            ended(all(results), has_responded)

        self.transfers.add(peer)
        self._responses = responses_at_start
        self._responded_at = self._host.now
        for plane in planes:
            plane.fetch(peer, scope_ended)

    def on_transfer_failed(self, peer: str, *, has_responded: bool) -> None:
        """Prepare the next try after a transfer that has not brought the wanted state."""
        if has_responded:
            self._failures += 1  # some responses have arrived, so another try is worthwhile
            self.extend()
        elif self.source == peer:
            self.source = None  # the peer has not responded at all, so ask another
