"""Whether a member that ends was *stranded*: cut off from the cluster that its keys were for."""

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
    """

    has_seeds: bool = False
    has_reached_seed: bool = False

    def is_stranded(self, *, has_had_peers: bool, has_store: bool) -> bool:
        """Return whether the member's keys end with it, although they were meant for others.

        A member without seeds is alone on purpose, and so at times is one that is its own seed.
        A store keeps the keys for a later start.
        """
        is_alone_by_fault = self.has_seeds and not self.has_reached_seed and not has_had_peers
        return is_alone_by_fault and not has_store
