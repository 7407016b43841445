"""Newcomers that arrive in a crowd are not told one by one: members compare their tables."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._util.token_bucket import TokenBucket

if TYPE_CHECKING:
    from trio_gossip.engine._anti_entropy.buckets import Buckets
    from trio_gossip.engine._anti_entropy.push_pull import PushPull
    from trio_gossip.engine._context import Context

TOLD_SINGLY: Final = 16
"""Newcomers in a row that each member tells to others; then it is a crowd."""

TOLD_PER_SECOND: Final = 1.0
"""Newcomers that it tells in the long run."""

COMPARE_SECONDS: Final = 0.5
"""Mean seconds between two comparisons that a member begins while newcomers come."""


class JoinBatcher:
    """Says which newcomers are news for all.

    When N members start at once, each has N - 1 others to learn. Told one by one, each of them
    comes as often as a piece of news has transmissions. Comparing moves only the rows that one side
    lacks.
    """

    def __init__(self, context: Context, buckets: Buckets, push_pull: PushPull) -> None:
        self._context = context
        self._buckets = buckets
        self._push_pull = push_pull
        self._tokens = TokenBucket(TOLD_PER_SECOND, TOLD_SINGLY)
        self._compared = 0

    def may_announce(self) -> bool:
        """Whether to tell others of the newcomer just learned, or to leave it to comparing."""
        context = self._context
        if not context.config.summaries or context.config.exchange == "push":
            return True  # nothing compares, or exchanges bring only what was told
        if ("crowd", 0) in context.timers:
            return False
        if self._tokens.try_acquire(context.now):
            return True
        self._set_timer()
        return False

    def tick(self) -> None:
        """Timer: compare with a random member if there was news since the last time. Once there is
        none, pings find what is left.
        """
        context = self._context
        digest = context.table.tally.digest
        if context.leaving or digest == self._compared:
            return
        self._set_timer()
        if context.now < context.eager_not_before:
            return  # this process was late: first those who join, then this
        self._compared = digest
        for peer in context.peers(1):
            name = peer.member.name
            if context.paths.lacks_datagrams(name):
                self._push_pull.open(peer.member.address, name)
                continue
            context.counters.increment("repair_started")
            # A peer that does not know us yet would not answer.
            self._buckets.start(name, lambda _: None, context.own_claim())

    def _set_timer(self) -> None:
        context = self._context
        wait = COMPARE_SECONDS * (0.5 + context.rng.random())
        context.timers.set(("crowd", 0), context.now + wait)
