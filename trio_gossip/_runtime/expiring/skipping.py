"""The peers that a flush skips, because they are alive but do not confirm the expiring keys.

A member that leaves and joins again forgets them, and waits the full time for each.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from trio_gossip._model.members import MemberState
from trio_gossip._runtime.expiring.key_wait import remark_on_peers
from trio_gossip.services._expiring.patience import PeerStanding

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from trio_gossip._runtime.host import DriverHost
    from trio_gossip.services._expiring.channels import Sender


def skipped_peers(senders: Iterable[Sender]) -> list[str]:
    """Return the names of the peers that are skipped, sorted."""
    return sorted(
        sender.peer for sender in senders if sender.patience.standing is PeerStanding.SKIPPED
    )


def skip_stalled_peers(host: DriverHost, senders: Collection[Sender], now: float) -> float:
    """Skip the live peers that have made no progress for ``floor_stalled``, and warn of them.

    Returns:
        The seconds after which the next peer may have to be skipped.
    """
    if host.engine.is_leaving:
        return math.inf  # healthy peers refuse the connections of a member that has left
    seconds = math.inf
    for sender in senders:
        left = sender.patience.awaited_since + host.config.floor_stalled - now
        if left > 0:
            seconds = min(seconds, left)
            continue
        # A suspect is left to the failure detector. If it refutes, an event repeats this check.
        member = host.engine.member(sender.peer)
        if member is not None and member.state is MemberState.ALIVE:
            sender.patience.give_up()
            host.bump("expiring_peer_skipped")
    if names := skipped_peers(senders):
        text = "flush skips these members until they respond over TCP, so they get keys late"
        remark_on_peers(host, "expiring skipped", text, names)
    return seconds
