"""Whether a starting member still looks for its cluster, so that its copy proves nothing to peers.

Such a member is a *newcomer*, and reports the phase ``JOINING``. Peers without keys wait for it.
So that those waits form no circle, only a seed, DNS or an older peer keeps a member a newcomer. The
state is the :class:`Acquaintance`, and an input without a row leaves it as it is::

    state      a newcomer while            input                                  next state
    ---------  --------------------------  -------------------------------------  ----------
    NOBODY     its first join goes on, or  a seed responds that is a newcomer     NEWCOMERS
               it follows an older peer    it waits only for DNS's cache          NEWCOMERS
    NEWCOMERS  its first join dials seeds,
               or it follows an older peer
    any                                    another seed responds, or the member   CLUSTER
                                           has caught up with a peer
    CLUSTER    never

A member *follows* a peer if it has had no keys, and its wait for the state is about that peer.
One that has neither keys nor the address of a seed, and waits for DNS, is a newcomer in any state.
"""

from __future__ import annotations

from contextlib import contextmanager
from enum import Enum, auto
from typing import TYPE_CHECKING

from trio_gossip.services._state.status import CatchUpPhase

if TYPE_CHECKING:
    from collections.abc import Generator


class Acquaintance(Enum):
    """Whom a member has met since its start."""

    NOBODY = auto()
    NEWCOMERS = auto()
    """It has tried seeds, and has found at most members that know as little."""
    CLUSTER = auto()


class Introduction:
    """The state of one member. Others read its attributes, and never assign them."""

    def __init__(self) -> None:
        self.acquaintance = Acquaintance.NOBODY
        self._dialling_joins = 0
        self._awaits_dns = False

    def is_newcomer(self, *, is_joining: bool, follows_elder: bool) -> bool:
        """Return whether the member is a newcomer. ``is_joining`` refers to its first join."""
        if self._awaits_dns:  # it has met only neighbours, which have no keys either
            return True
        if self.acquaintance is Acquaintance.CLUSTER:
            return False
        # The rest of a join waits for the peers' state, and they may be waiting for this member's.
        awaits_seed = self.acquaintance is Acquaintance.NOBODY or self._dialling_joins > 0
        return (is_joining and awaits_seed) or follows_elder

    @contextmanager
    def dialling(self) -> Generator[None]:
        """Count a join that looks its seeds up and dials them, for the length of the block."""
        self._dialling_joins += 1
        try:
            yield
        finally:
            self._dialling_joins -= 1

    def on_seed_responded(self, phase: CatchUpPhase) -> None:
        """Handle the phase of a peer that this member has joined through."""
        if phase is CatchUpPhase.JOINING:
            self.on_no_cluster_found()
        else:
            self.acquaintance = Acquaintance.CLUSTER

    def on_no_cluster_found(self) -> None:
        """Record that seeds have been tried in vain, although the join goes on."""
        if self.acquaintance is Acquaintance.NOBODY:
            self.acquaintance = Acquaintance.NEWCOMERS

    def on_caught_up(self) -> None:
        """Record that the member has all records of a peer that is no newcomer."""
        self.acquaintance = Acquaintance.CLUSTER

    def on_dns_wait_changed(self, *, is_waiting: bool) -> None:
        """Record whether the member has neither keys nor a seed's address, and waits for DNS."""
        self._awaits_dns = is_waiting
