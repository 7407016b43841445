"""The removals that a process takes over from its peers, and the choice of those peers.

A key file that a deployment provides names no removals, so a rolling restart would erase them all.
Each process therefore asks its oldest peers, and passes on what they name. Just any peers would not
do: the first to appear are often new as well, like the other workers of its host.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip.services._keys.wire import IDS_MAX, Removal

if TYPE_CHECKING:
    from collections.abc import Iterable

WITNESSES: Final = 3
"""Number of peers that are asked at the start, and after an absence. Some may know nothing of a
removal.
"""


class Elders:
    """The oldest peers that this process has met. Each is asked once.

    A wrong clock or a fixed incarnation can make a new process look old. It then takes one of the
    places, and names what it has inherited itself.
    """

    def __init__(self) -> None:
        self._lives: dict[str, int] = {}

    def __contains__(self, peer: str) -> bool:
        return peer in self._lives

    def admit(self, peer: str, life: int) -> bool:
        """Consider a peer that started at ``life``, and return whether it is a new elder."""
        if peer in self._lives:
            return False
        self._lives[peer] = life
        if len(self._lives) > WITNESSES:
            del self._lives[max(self._lives, key=lambda name: (self._lives[name], name))]
        return peer in self._lives

    def is_gone(self, peer: str, life: int | None) -> bool:
        """Return whether a peer is an elder whose process has ended, given its present life."""
        return peer in self._lives and self._lives[peer] != life

    def dismiss(self, peer: str) -> None:
        """Free the place of a peer that could not be asked."""
        self._lives.pop(peer, None)


class _Times(NamedTuple):
    removed_at: float
    """``-math.inf`` if no peer knows it."""
    grace_ends: float


class Inheritance:
    """The removals that peers have named. Beyond ``IDS_MAX``, the oldest is forgotten."""

    def __init__(self) -> None:
        self._times: dict[bytes, _Times] = {}

    def add(self, removals: Iterable[Removal], asked_at: float) -> None:
        """Merge a peer's response to a request that was sent at ``asked_at``."""
        for removal in removals:
            removed_at = -math.inf if removal.age is None else asked_at - removal.age
            named = _Times(removed_at, asked_at + removal.grace)
            known = self._times.get(removal.key_id, named)
            # One of two peers may have restarted, or have missed the early end of a grace period.
            self._times[removal.key_id] = _Times(
                max(known.removed_at, named.removed_at), min(known.grace_ends, named.grace_ends)
            )
        oldest_first = sorted(self._times.items(), key=lambda item: item[1].removed_at)
        self._times = dict(oldest_first[-IDS_MAX:])

    def discard(self, key_ids: Iterable[bytes]) -> None:
        """Forget the removals of these keys."""
        for key_id in key_ids:
            self._times.pop(key_id, None)

    def removals(self, now: float) -> dict[bytes, Removal]:
        """Return the removals as of ``now``, by key ID, with the oldest first."""
        return {
            key_id: Removal(
                key_id,
                max(0.0, times.grace_ends - now),
                None if times.removed_at == -math.inf else now - times.removed_at,
            )
            for key_id, times in self._times.items()
        }
