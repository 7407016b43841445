"""What a member keeps track of while it waits for the state. ``catch_up.py`` has the decisions."""

from __future__ import annotations

import math
from typing import Final

import attrs

FIRST_POLL_SECONDS: Final = 0.02
"""Seconds until a member that lacks the state asks a peer. The pause then doubles, up to
``STALL_SECONDS``. In a large cluster, all members together ask about 200 times a second.
"""


@attrs.define(eq=False)
class Wait:
    """One period of being behind. Times are engine times.

    Attributes:
        began: When the member fell behind.
        give_up_at: When it stops waiting, unless there is progress before then.
        source: The peer to ask next, or None for any.
        witnesses: The peers whose records it needs, whatever other peers have shown.
        wanted_since: When the older state that this member has heard of began. It is infinity
            while the member only has doubts.
        pause: The seconds between two requests for a status.
        has_asked: Whether any peer has been asked for its status.
        asked: The peers whose status is outstanding, each with the time of the request.
        transfers: The peers whose records are being fetched.
        failures: The number of transfers that have broken off after some responses.
        responses: The planes' count of responses at ``responded_at``.
        responded_at: When a transfer last began, or was last seen to make progress.
    """

    began: float
    give_up_at: float
    source: str | None = None
    witnesses: set[str] = attrs.Factory(set[str])
    wanted_since: float = math.inf
    pause: float = FIRST_POLL_SECONDS
    has_asked: bool = False
    asked: dict[str, float] = attrs.Factory(dict[str, float])
    transfers: set[str] = attrs.Factory(set[str])
    failures: int = 0
    responses: int = 0
    responded_at: float = -math.inf

    @property
    def wants_older_state(self) -> bool:
        """Return whether the member knows that older state exists, and does not merely doubt."""
        return self.wanted_since < math.inf
