"""Which places a member searches and when, and what the results mean for its readiness.

Each place is searched once when a join names it, and then in periodic rounds for as long as no
member is known there.

A member with a wrong key must not found a second cluster, or a rollout would replace the first with
it. The rules, for a refusal by a member that was ready before this one:

- A member without peers gives way.
- A member that is starting gives way unless one of its peers is ready. The workers of a pod with a
  wrong key do find each other.
- A member that is ready and has peers stays ready, so that an outsider cannot stop it.
"""

from __future__ import annotations

import math
import random
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from trio_gossip.services._finding.place import Place, Refusal

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.config.settings import Config
    from trio_gossip.services._finding.peers import Peers

ROUND_SECONDS: Final = 2.0
"""Mean seconds between two rounds of searches in a cluster of up to two members. A larger cluster
shares the work, so that together its members search as often as two do.
"""

ROUND_SECONDS_MAX: Final = 20.0
"""Maximum mean seconds between two rounds of one member, whose seeds no other member may have."""

FIRST_ROUND_SECONDS: Final = 0.25
"""Seconds from a join to the first round. The pause then doubles up to the usual one."""

PLACES_PER_ROUND: Final = 4
"""Maximum number of hosts, and of addresses of failed members, that one round searches. The others
take their turns in later rounds.
"""


class Stage(Enum):
    """How far a member's start has come. Only its first joins hold its readiness back, or a
    program that keeps retrying would never be ready.
    """

    NEW = auto()
    JOINING = auto()
    SETTLED = auto()


class Standing(Enum):
    """Whether a member's own cluster lets it in."""

    ACCEPTED = auto()
    SPLIT = auto()
    """It is refused, but stays ready."""
    REFUSED = auto()
    """It is refused, and gives way."""


class Finding:
    """The places of one member.

    Attributes:
        joins: The number of joins that are under way.
        own_host: The place of this member's host, if the member has chosen its port by itself.
        refusal: The refusal that decides ``standing``, if there is one.
    """

    def __init__(self, peers: Peers, config: Config, *, can_search: bool) -> None:
        self._peers, self._config, self._can_search = peers, config, can_search
        self.rng = random.Random(config.seed)
        self.stage, self.standing = Stage.NEW, Standing.ACCEPTED
        self.joins = 0
        self.own_host: Place | None = None
        self.refusal: Refusal | None = None
        self._places: dict[tuple[str, int | None], Place] = {}
        """The places of the seeds, the one that was searched longest ago first."""
        self._pause = FIRST_ROUND_SECONDS

    def place(self, host: str, port: int | None) -> Place:
        """Return the place of a seed."""
        return self._places.setdefault((host, port), Place(host, port))

    def _all_places(self) -> list[Place]:
        return [*self._places.values(), *filter(None, [self.own_host])]

    def set_targets(self, targets: Iterable[tuple[Address, bool]]) -> None:
        """Replace the seeds' targets, each with whether its whole host is meant."""
        keys = {(host, None if is_whole else port): None for (host, port), is_whole in targets}
        kept = {key: each for key, each in self._places.items() if key in keys or each.refusals}
        self._places = {key: Place(*key) for key in keys if key not in kept} | kept

    # -- joins --------------------------------------------------------------------------

    def begin_join(self, *, has_had_peers: bool) -> None:
        """Count a join that begins."""
        self.joins += 1
        if self.stage is Stage.NEW:
            self.stage = Stage.SETTLED if has_had_peers else Stage.JOINING

    def end_join(self) -> None:
        """Count a join that has ended. The rounds that follow come in quick succession."""
        self.joins -= 1
        self._pause = FIRST_ROUND_SECONDS

    def doubts(self, *, is_established: bool) -> list[Place]:
        """Return the places to search before the member is ready: they may refuse it.

        A join stops at its first success, which may be another member with the same wrong key.
        """
        due = self.due(is_established=is_established)
        return [each for each in due if each.refusals or each.is_unsure]

    def conclude(self) -> None:
        """End the start, unless another join has begun."""
        if not self.joins:
            self.stage = Stage.SETTLED

    # -- rounds -------------------------------------------------------------------------

    def due(self, *, is_established: bool) -> list[Place]:
        """Return the places that need a search."""
        # The engine retries a seed with a port, so only a refusal is worth looking for there. A
        # join that is under way will find it, and a second dial would add to a slow seed's load.
        is_alone = not self.joins and (self._peers.table.active == 1 or not is_established)
        return [
            each
            for each in self._all_places()
            if (each.refusals or (self._can_search and (each.port is None or is_alone)))
            and self._peers.table.local.address != (each.host, each.port)
            and self._is_open(each)
        ]

    def _is_open(self, place: Place) -> bool:
        # A new process finds those of its own host by itself, but the host's address may change.
        is_wanted = place.is_seed or place.name is not None
        is_found = self._peers.is_member_at(place, place.port, place.name)
        return bool(place.pending) or (is_wanted and not is_found)

    def take_turns(self, due: Iterable[Place]) -> list[Place]:
        """Return the places of the next round, which then go to the back of the line."""
        # Refusals come first, because they must be seen again before they expire.
        chosen = sorted((each for each in due if not each.is_busy), key=lambda p: not p.refusals)
        for place in (chosen := chosen[:PLACES_PER_ROUND]):
            if self._places.get(key := (place.host, place.port)) is place:
                self._places[key] = self._places.pop(key)
        return chosen

    def next_pause(self) -> float:
        """Return the seconds until the next round."""
        if not (self._can_search or any(each.refusals for each in self._places.values())):
            return math.inf
        # No peer can end this member's refusal for it.
        sharing = 1 if self.standing is Standing.REFUSED else max(1, self._peers.table.active / 2)
        usual = min(ROUND_SECONDS * sharing, ROUND_SECONDS_MAX) * self.rng.uniform(0.5, 1.5)
        pause, self._pause = min(self._pause, usual), min(2 * self._pause, 2 * ROUND_SECONDS_MAX)
        return pause

    # -- refusals -----------------------------------------------------------------------

    def find_refusal(self, established_seconds: float | None, now: float) -> Refusal | None:
        """Return a refusal by a member that was there first, preferably a certain one."""
        # One lost datagram must not end a refusal, but a vanished host must.
        oldest = now - self._config.floor_stalled - self._config.stream_timeout
        found: list[Refusal] = []
        for place in self._all_places():
            place.refusals = {p: r for p, r in place.refusals.items() if r.seen_at >= oldest}
            found += [r for r in place.refusals.values() if r.outranks(established_seconds, now)]
        return max(found, key=lambda each: each.is_certain, default=None)

    def judge(self, refusal: Refusal | None, *, is_supported: bool) -> None:
        """Set the standing. ``is_supported`` says that this member or one of its peers is ready."""
        self.refusal, self.standing = refusal, Standing.ACCEPTED
        if refusal is not None:
            stays = is_supported and self._peers.table.active > 1
            self.standing = Standing.SPLIT if stays else Standing.REFUSED

    @property
    def advice(self) -> str | None:
        """Return a sentence on the refusal once it is certain, also if this member stays ready."""
        if self.refusal is None or not self.refusal.is_certain:
            return None
        return (
            f"a running member of this cluster cannot be joined ({self.refusal.text}); check the"
            " keys, certificates and firewall, or give another cluster its own name"
        )
