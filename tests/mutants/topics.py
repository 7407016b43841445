"""Mutants of topics, whose subscribers must get each message once and in order, or a gap."""

from tests.mutants.catalogue import mutant
from trio_gossip.services._topics.log import MessageLog
from trio_gossip.services._topics.subscriber import Subscriber


@mutant("slip: a topic that is not in the log is taken for one without messages")
def evicted_messages_leave_no_gap(patch):
    """Forget that a topic was evicted from the log, so that a late reader gets no gap."""

    def evict(original, self, now):
        original(self, now)
        self._evicted.clear()

    patch.wrap(MessageLog, "evict", evict)


@mutant("slip: a reconnect is handled like a new subscription")
def a_reconnect_skips_the_missed_messages(patch):
    """Resume at the publisher's current stamp, so that messages in between are lost silently."""

    def resume(original, self, feed, process, stamp):
        is_same = process == feed.process
        original(self, feed, process, stamp)
        if is_same:
            feed.pending = dict.fromkeys(feed.pending, stamp)

    patch.wrap(Subscriber, "resume", resume)


@mutant("slip: a member that is declared failed is assumed never to return")
def a_returning_publisher_is_read_from_the_start(patch):
    """Forget the position in a failed member's log, so that its messages arrive twice."""

    def unfollow(original, self, feed, *, has_failed):
        original(self, feed, has_failed=has_failed)
        self._positions.clear()

    patch.wrap(Subscriber, "unfollow", unfollow)


@mutant("slip: a full queue drops messages, as most pub/sub systems do")
def a_slow_subscriber_loses_messages_silently(patch):
    """Report no gap for the messages that do not fit the queue of a subscription."""

    def put_gap(original, self, queue, gap):
        if gap.reason != "slow":
            original(self, queue, gap)

    patch.wrap(Subscriber, "_put_gap", put_gap)


@mutant("slip: a publisher that is gone is assumed to have sent everything")
def a_crashed_publisher_leaves_no_gap(patch):
    """Report no gap when a publisher fails or restarts before it has ended its log."""

    def report_end(original, self, feed):
        if feed.final is not None:
            original(self, feed)

    patch.wrap(Subscriber, "_report_end", report_end)
