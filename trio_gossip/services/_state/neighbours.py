"""What the state service asks of a member's other features, and tells them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import attrs

from trio_gossip.services._state.holders import FirstKeys

if TYPE_CHECKING:
    from collections.abc import Callable


@attrs.frozen(kw_only=True)
class Neighbours:
    """The other features of a member, as its state service sees them. A bare engine has none.

    Attributes:
        first_keys: Says whether the member has had no keys, and whom it then waits for.
        has_job_history: Returns whether a once-only job has finished.
        holds_lease: Returns whether the member has the setting ``quorum``, and its lease.
        is_passing_on: Returns whether the store was read late, and its expiring keys are still on
            their way to the peers.
        gave_up: Called when a wait is about to end because no peer has delivered the state.
        receipted: Called when peers have sent receipts, or have refused them.
        withholds_receipts: Returns whether a peer must get no receipts for the moment.
    """

    first_keys: FirstKeys = attrs.field(factory=FirstKeys)
    has_job_history: Callable[[], bool] = lambda: False
    holds_lease: Callable[[], bool] = lambda: False
    is_passing_on: Callable[[], bool] = lambda: False
    gave_up: Callable[[], None] = lambda: None
    receipted: Callable[[], None] = lambda: None
    withholds_receipts: Callable[[str], bool] = lambda _: False
