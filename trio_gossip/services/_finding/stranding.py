"""Whether a member is *stranded*: cut off from the cluster that its keys are meant for."""

from __future__ import annotations

from typing import TYPE_CHECKING

import attrs

from trio_gossip.services._expiring.rows import deadline_of, keep_ms_of

if TYPE_CHECKING:
    from collections.abc import Iterable


def has_pending_row(rows: Iterable[bytes], now_ms: float) -> bool:
    """Return whether one of some expiring rows would still have an effect on another member."""
    # A deletion has no deadline. It matters for as long as the deleted value could live.
    return any(now_ms < (deadline_of(row) or keep_ms_of(row)) for row in rows)


@attrs.define
class Contacts:
    """What a member has learnt about its seeds.

    Attributes:
        has_seeds: Whether it was started with any. A call of ``join`` raises an error of its own.
        has_reached_seed: Whether one has accepted it, or has turned out to be this member itself.
        has_met_other_host: Whether it has ever had a peer on another host.
    """

    has_seeds: bool = False
    has_reached_seed: bool = False
    has_met_other_host: bool = False

    def is_stranded(self, *, has_had_peers: bool, is_on_seed_host: bool, has_store: bool) -> bool:
        """Return whether the member's keys end with its host, although they were meant for others.

        A member without seeds is alone on purpose, and so at times is one that is its own seed.
        A store keeps the keys for a later start. The workers of a host find each other even if
        they are all cut off, so they count as a cluster only on a seed's host.
        """
        has_met_cluster = self.has_met_other_host or (has_had_peers and is_on_seed_host)
        return self.has_seeds and not (self.has_reached_seed or has_met_cluster or has_store)

    def ends_stranded(self, *, has_had_peers: bool, has_store: bool, has_silent_seed: bool) -> bool:
        """Return whether a member that stops now has kept its keys from everybody for good.

        While it runs, a member that is one of several seeds may be the first server, which the
        others will join. A script that has taken a stopped server's port looks the same. Once
        either has stopped, nobody can get its keys.
        """
        has_missed_seed = has_silent_seed or not self.has_reached_seed
        return self.has_seeds and has_missed_seed and not (has_had_peers or has_store)
