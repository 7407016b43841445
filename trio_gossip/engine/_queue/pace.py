"""How often a piece of news is told, how soon again, and how many packets that may take.

The formulas are memberlist's, as its code has them (its comments differ). N is the number of alive
and suspect members, this one included: dead records do not inflate it.
"""

from __future__ import annotations

import math
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import attrs

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config


def retransmit_limit(mult: int, n: int) -> int:
    """How often each message is sent by each member: ``mult * ceil(log10(N + 1))``."""
    return mult * math.ceil(math.log10(n + 1))


def suspicion_minimum(mult: int, n: int, interval: float) -> float:
    """Seconds of a confirmed suspicion: ``mult * max(1, log10 N) * interval``.

    The scale is cut to three decimals, as memberlist does.
    """
    scale = math.trunc(1000 * max(1.0, math.log10(max(1.0, n))))
    return mult * scale * interval / 1000


def confirmations_wanted(mult: int, n: int) -> int:
    """Accusers beside the first that end the wait; 0 where too few members could confirm."""
    wanted = mult - 2
    return wanted if wanted > 0 and n - 2 >= wanted else 0


def push_pull_scale(n: int) -> int:
    """By how much the push/pull interval grows: 1 up to 32 members, 2 up to 64, 3 up to 128."""
    if n <= 32:
        return 1
    return math.ceil(math.log2(n) - 5) + 1


TINY_CLUSTER: Final = 3
"""Members of which one may have told us what another one said, and nobody else is there."""

OVERTAKING_ROUNDS: Final = 5
"""Without eager copies, rounds of gossip by which a message may be later than the one after it."""


@attrs.frozen(slots=True)
class Pace:
    """The life of a queued message. The first ``eager`` transmissions follow each other at once,
    while it is hot; the rest come one by one with growing gaps, so that a member which was deaf for
    a moment hears of it later.

    Attributes:
        copies: transmissions in all.
        eager: how many of them are hot.
        gaps: least seconds between two others; the last gap repeats.
        interval: least seconds between rounds of gossip.
        packets: most packets in a round.
        spares_source: whether the source of some news need not hear it from us, as there are
            others.
        levels: of what is no longer hot, only what was sent so often is due; None for all.
    """

    copies: int
    eager: int
    gaps: tuple[float, ...]
    interval: float
    packets: int
    spares_source: bool = True
    levels: range | None = None

    def only(self, levels: range) -> Pace:
        """The same for a packet whose receiver is the one to hear a message that was sent so often
        before: one of ``levels`` times.
        """
        return attrs.evolve(self, levels=levels)

    def at_level(self, sent: int) -> Pace:
        """Return a pace at which only messages with ``sent`` transmissions are due, hot or not."""
        return attrs.evolve(self, eager=0, gaps=(self.gap(sent),), levels=range(sent, sent + 1))

    def gap(self, sent: int) -> float:
        """Least seconds before the next transmission of a message that was sent ``sent`` times."""
        if sent < self.eager:
            return 0.0
        if self.levels is not None and sent not in self.levels:
            return math.inf
        return self.gaps[min(sent - self.eager, len(self.gaps) - 1)]


_pace = lru_cache(maxsize=64)(Pace)
"""Most newcomers change nothing here, and to look a pace up takes less than to make one."""


def pace_for(config: Config, n: int, *, lossy: bool = False) -> Pace:
    """How often and how soon everything is told in a cluster of ``n``: half of the transmissions
    at once, and no more of them than there are others. Without eager copies, memberlist's rounds.

    Where much is lost, small clusters tell everything more often: with 8 transmissions each and a
    quarter of all packets lost, two messages in a thousand would not come to all of 30 members.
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
    """Seconds by which a message may come later than one that was sent after it. One that takes
    longer has most likely been missed.
    """
    if config.eager_copies:
        return sum(config.cold_gaps)
    return OVERTAKING_ROUNDS * config.gossip_interval
