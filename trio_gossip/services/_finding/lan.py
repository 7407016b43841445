"""The decisions of the seed ``lan+broadcast``: who asks when, and whom the responses lead to.

A *sweep* is one lookup of that seed. Nothing repeats a lost broadcast, so a join's sweep asks again
and again. A response is not authenticated, and may come from a member that is locked out or about
to end. So it ends no sweep: only a successful dial does, or the end of the patience.

Members that are starting too are dialled only then, because they know nothing of the cluster yet.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.codec._beacon import Kinship, token_of

if TYPE_CHECKING:
    import random

    from trio_gossip._model.addresses import Address
    from trio_gossip.codec._beacon import Beacon
    from trio_gossip.services._finding.peers import Peers

QUERIES: Final = 50
"""Number of queries in a join's sweep while nobody responds. If half of all datagrams are lost, a
single member is missed by less than one sweep in a million.
"""

FEWEST_QUERIES: Final = 4
"""Number of queries in a join's sweep if many respond, as when a whole site starts at once."""

DIALS_PER_QUERY: Final = 3
"""Number of established members that a join dials after one query."""

TARGETS_MAX: Final = 8
"""Maximum number of responders that a sweep keeps as seeds. Gossip leads to the others."""

RESPONDERS_MAX: Final = 1024
"""Maximum number of responders that a sweep remembers. Further ones are ignored."""

ASKERS: Final = 1.5
"""Mean number of a cluster's members that broadcast in each period, whatever its size."""


def has_turn(peers: Peers, rng: random.Random) -> bool:
    """Return whether this member makes a periodic sweep, which finds groups that formed apart."""
    table = peers.table
    if not table.local.is_active:
        return False
    # An isolated member shares the work with nobody, although it still lists its peers.
    return table.is_isolated or rng.random() * table.active < ASKERS


class Sweep:
    """One lookup.

    Args:
        rng: Spreads the dials of many members over the responders.
        patience: The seconds for which a join listens, in all.
        is_first: Whether this is the first join, for which an established neighbour is enough.
    """

    def __init__(
        self, peers: Peers, rng: random.Random, patience: float, *, is_first: bool = False
    ) -> None:
        self._peers = peers
        self._wants_neighbour = is_first or not peers.table.local.is_active
        self._rng = rng
        self._patience = patience
        self._own_token = token_of(peers.table.local.name, peers.table.local.life)
        self._responders: dict[bytes, tuple[Address, Beacon]] = {}
        self._dialled: set[bytes] = set()
        self._dials_left = 0
        self._shares_left = QUERIES
        """The rest of the patience. It is not read from a clock, so that a stall uses none up."""

    @property
    def has_found(self) -> bool:
        """Return whether a responder has been dialled, or is worth a dial."""
        return bool(self._dialled or self.targets())

    def next_query(self) -> float | None:
        """Return the seconds to listen after another query, or None if the sweep is over."""
        if not self._shares_left:
            return None
        # Each responder answers each query, and one that is starting sends queries too.
        wanted = min(1 + len(self._responders), QUERIES // FEWEST_QUERIES)
        shares = min(wanted, self._shares_left)
        self._shares_left -= shares
        self._dials_left = DIALS_PER_QUERY
        return shares * self._patience / QUERIES

    def on_response(self, source: Address, beacon: Beacon) -> bool:
        """Record a response, and return whether a join dials its source at once."""
        token = beacon.token
        if beacon.kinship is not Kinship.SAME or token == self._own_token:
            return False
        if token not in self._responders and len(self._responders) >= RESPONDERS_MAX:
            return False
        self._responders[token] = source, beacon
        if not beacon.established_ms or token in self._dialled or not self._dials_left:
            return False
        # Its dial would end the join before a response from another host has arrived.
        if self._is_known_neighbour(source, beacon) and not self._wants_neighbour:
            return False
        self._dialled.add(token)
        self._dials_left -= 1
        return True

    def _is_known_neighbour(self, source: Address, beacon: Beacon) -> bool:
        return self._peers.name_of(beacon) is not None and self._peers.is_own(source.host)

    def targets(self) -> list[Address]:
        """Return the responders that are worth a dial and have had none, the best first."""
        peers = self._peers
        listed = {member.address for member in peers.table.members()}
        ranked: list[tuple[bool, bool, bool, float, Address]] = []
        for token, (source, beacon) in self._responders.items():
            # As a seed, a known neighbour would hide that no other host responds.
            if token in self._dialled or self._is_known_neighbour(source, beacon):
                continue
            # Members of another group come first, and then those that may have a new address.
            is_known = peers.name_of(beacon) is not None
            is_starting = not beacon.established_ms
            ranked.append((is_known, source in listed, is_starting, self._rng.random(), source))
        return [source for *_, source in sorted(ranked)[:TARGETS_MAX]]
