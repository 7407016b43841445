"""Gossip pacing, and the formulas that scale the protocol with the cluster size.

The formulas follow memberlist's code, which differs from its comments. N is the number of alive and
suspect members, including the local member, so dead entries do not inflate it. The split into eager
and spaced transmissions is this project's addition.
"""

from __future__ import annotations

import math
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config


def retransmit_limit(mult: int, n: int) -> int:
    """Return how often each member sends each message: ``mult * ceil(log10(N + 1))``."""
    return mult * math.ceil(math.log10(n + 1))


def suspicion_minimum(mult: int, n: int, interval: float) -> float:
    """Return the timeout of a fully confirmed suspicion: ``mult * max(1, log10 N) * interval``.

    The scale factor is truncated to three decimals, as in memberlist.
    """
    scale = math.trunc(1000 * max(1.0, math.log10(max(1.0, n))))
    return mult * scale * interval / 1000


def confirmations_wanted(mult: int, n: int) -> int:
    """Return the number of confirmations that reduce a suspicion's timeout to its minimum.

    The first accuser does not count. Return 0 if the cluster has too few members to confirm.
    """
    wanted = mult - 2
    return wanted if wanted > 0 and n - 2 >= wanted else 0


def push_pull_scale(n: int) -> int:
    """Return the push/pull interval's multiplier: 1 up to 32 members, 2 up to 64, 3 up to 128."""
    if n <= 32:
        return 1
    return math.ceil(math.log2(n) - 5) + 1


TINY_CLUSTER: Final = 3
"""Largest cluster in which an update's subject and source may be the only other members."""

OVERTAKING_ROUNDS: Final = 5
"""Number of gossip rounds by which a message may lag behind a later message when there are no eager
copies.
"""


@attrs.frozen(slots=True)
class Pace:
    """The transmission schedule of a queued message.

    A message is *hot* during its first ``eager`` transmissions, which are sent back to back. The
    remaining transmissions are sent singly with growing gaps, so that a member that was briefly
    unreachable still gets the message.

    Attributes:
        copies: Total number of transmissions.
        eager: Number of transmissions that are sent back to back.
        gaps: Minimum seconds before each later transmission. The last gap repeats.
        interval: Minimum seconds between gossip rounds.
        packets: Maximum number of packets per round.
        spares_source: Whether the cluster is large enough never to send an update back to its
            source.
        levels: The transmission counts at which a message that is no longer hot can be due, or None
            for all counts.
    """

    copies: int
    eager: int
    gaps: tuple[float, ...]
    interval: float
    packets: int
    spares_source: bool = True
    levels: range | None = None

    def only(self, levels: range) -> Pace:
        """Return a pace at which only hot messages and those at ``levels`` can be due.

        This assigns each later transmission of a message to a particular ring successor.
        """
        return attrs.evolve(self, levels=levels)

    def at_level(self, sent: int) -> Pace:
        """Return a pace at which only messages with ``sent`` transmissions are due, hot or not."""
        return attrs.evolve(self, eager=0, gaps=(self.gap(sent),), levels=range(sent, sent + 1))

    def gap(self, sent: int) -> float:
        """Return the minimum seconds between transmission number ``sent`` and the next."""
        if sent < self.eager:
            return 0.0
        if self.levels is not None and sent not in self.levels:
            return math.inf
        return self.gaps[min(sent - self.eager, len(self.gaps) - 1)]


_pace = lru_cache(maxsize=64)(Pace)
"""A cached constructor. Most joins leave the pace unchanged, and a lookup is cheaper than building
a new object.
"""


def pace_for(config: Config, n: int, *, lossy: bool = False) -> Pace:
    """Return the transmission schedule for a cluster of ``n`` members.

    At most half of the transmissions are eager, and no more than there are other members. Without
    eager copies, the schedule is that of memberlist's gossip rounds.

    On a ``lossy`` network, small clusters retransmit more often. With 8 transmissions per member
    and 25% packet loss, two messages in a thousand would fail to reach all of 30 members.
    """
    copies = retransmit_limit(config.retransmit_mult, n)
    if not config.eager_copies:
        return _pace(
            copies, 0, (0.0,), config.gossip_interval, config.gossip_nodes, n > TINY_CLUSTER
        )
    copies = max(copies, config.transmit_floor, config.lossy_transmit_floor if lossy else 0)
    eager = max(0, min(config.eager_copies, copies // 2, n - 1))
    return _pace(
        copies, eager, config.cold_gaps, config.cold_interval, config.cold_packets, n > TINY_CLUSTER
    )


def overtaking_time(config: Config) -> float:
    """Return the seconds by which a message may arrive after a message that was sent later.

    A message that takes longer has most likely been missed.
    """
    if config.eager_copies:
        return sum(config.cold_gaps)
    return OVERTAKING_ROUNDS * config.gossip_interval
