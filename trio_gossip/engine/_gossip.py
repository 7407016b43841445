"""Tells what is queued: news at once and paced, the rest in rounds, while there is any."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip._model.members import MemberState
from trio_gossip._util.token_bucket import TokenBucket

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.members import Member
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._queue.pace import Pace
    from trio_gossip.engine.membership._table import Entry

FULL_SHARE: Final = 0.9
"""A packet with this share of its bytes used is full. It may go out more often than others: the
same news in fewer bytes, so that storms spread fast without more packets."""

TARGETS_MAX: Final = 32
"""Different members to which one burst goes; then it begins with the first again."""

BATCH_PACKETS: Final = 8
"""Packets of a backlog of service news that go to one member in a row; the rest goes to the next
one. The receiver handles a batch in one wake-up, and passes it on as a batch."""

LAG_THRESHOLD: Final = 0.05
"""A turn so many seconds after the deadline that was next means that this process has more to do
than it can. A backlog of packets shows here too: the first rumour of it sets a deadline."""

LAG_SECONDS: Final = 1.0
"""After this process was late, news waits so long for rounds: a member with no time for pings and
acks must not forward more than it has to."""


class Gossiper:
    """Serves the broadcast queue. With nothing to tell there is no timer and no wake-up.

    Rumours spread by hops, so that what counts is how soon each member passes on what it has just
    heard: hot news goes out a moment after it came, as long as two token buckets allow it, one for
    packets of any size and one for full ones. Half of the transmissions stay for the rounds, one by
    one: a burst to members that are deaf for that moment would be lost as a whole.

    Args:
        node: what all parts share.
        carry: takes a packet for a member that lacks datagrams; False if it is to be sent as well.
    """

    def __init__(self, context: Context, *, carry: Callable[[Member, bytes], bool]) -> None:
        config = context.config
        self._context = context
        self._carry = carry
        self._any = TokenBucket(config.eager_rate, config.eager_burst)
        self._full = TokenBucket(config.eager_full_rate, config.eager_full_burst)

    def lag(self) -> None:
        """The present turn came too late: no hot packets for a while."""
        context = self._context
        if context.now >= context.eager_not_before:
            context.counters.increment("eager_paused")
        context.eager_not_before = context.now + LAG_SECONDS

    def flush(self) -> None:
        """Timer: tell what is hot, as far as the tokens go."""
        context = self._context
        queue = context.queue
        if context.now < context.eager_not_before:
            return  # the rounds take it
        targets: list[Entry] = []
        missed = 0
        while queue.hot_size:
            is_full = queue.hot_size >= FULL_SHARE * context.packet_limit
            any_at = self._any.ready_at(context.now)
            _, batch = self._backlog(queue.pace)
            full_at = self._full.ready_at(context.now, batch) if is_full else math.inf
            if min(any_at, full_at) > context.now:
                context.timers.set(("flush", 0), min(any_at, full_at))
                return
            if not targets:
                targets = context.table.pick(TARGETS_MAX, self._wanted, context.rng)
                if queue.is_fresh:
                    # The first to hear it is the next one. Amid other news that one would get all.
                    targets = _with_last(targets, context.successors(context.now, self._wanted, 1))
            if missed >= len(targets):
                return  # nobody is there for whom it is news
            target = targets.pop().member
            tokens = self._any.available(context.now) + self._full.available(context.now)
            packets = self._send_updates(target, queue.pace, max(1, tokens))
            for _ in range(packets):
                if not (is_full and self._full.try_acquire(context.now)):
                    self._any.try_acquire(context.now)
            missed = 0 if packets else missed + 1

    def tick(self) -> None:
        """Timer: one round. Each target gets its own packets, filled from the queue anew."""
        context = self._context
        queue = context.queue
        context.gossip_not_before = context.now + queue.pace.interval
        if not queue:
            return
        receivers = self._send_to_successors() if queue.pace.eager else []
        targets = context.table.pick(queue.pace.packets, self._wanted, context.rng)
        for entry in targets:
            if len(receivers) >= queue.pace.packets or queue.next_due() > context.now:
                break
            if entry not in receivers:
                left = queue.pace.packets - len(receivers)
                receivers += [entry] * self._send_updates(entry.member, queue.pace, left)
        # Of two members, neither tells the other what that one said itself: such news waits
        # for a third, without waking us up.
        is_for_others = receivers or context.table.active > 2
        again = queue.next_due(-math.inf if is_for_others else context.now)
        if targets and again < math.inf:
            context.timers.set(("gossip", 0), max(context.gossip_not_before, again))

    def _backlog(self, pace: Pace) -> tuple[int, int]:
        """Return how often the next news was sent, and how many packets its batch may have.

        A batch has one packet unless service news fills several and nothing else is queued.
        """
        context = self._context
        if not pace.eager or not context.queue.has_only_service_updates:
            return 0, 1
        sent, size = context.queue.news.backlog(pace, context.now)
        return sent, max(1, min(BATCH_PACKETS, int(size / context.packet_limit + 1 - FULL_SHARE)))

    def _send_updates(self, member: Member, pace: Pace, most: int) -> int:
        """Send queued news to a member in up to ``most`` packets, and return how many were sent."""
        context = self._context
        sent, batch = self._backlog(pace)
        batch = min(batch, most)
        for count in range(batch):
            if count == 1:
                # A message leaves its level when it is sent, so the member gets none of them twice.
                pace = pace.at_level(sent)
            packet = context.outbox.gossip_packet(member.name, pace)
            if packet is None:
                return count
            if not context.paths.may_lack_datagrams(member.name) or not self._carry(member, packet):
                context.outbox.send(packet, member.address, member.name)
        return batch

    def _send_to_successors(self) -> list[Entry]:
        """Tell what is no longer hot to the members after this one, and return the receiver of
        each packet. A message goes to the second of them once it is due, then to the third and so
        on, so that it comes to every member from each of those before.
        """
        context = self._context
        pace = context.queue.pace
        after = context.successors(context.now, self._wanted, pace.copies - pace.eager + 1)
        receivers: list[Entry] = []
        for turn in range(min(len(after), pace.copies - pace.eager)):
            if len(receivers) == pace.packets or context.queue.next_due() > context.now:
                break
            entry = after[(turn + 1) % len(after)]
            # Where they are few, it is the turn of each of them again and again.
            levels = range(pace.eager + turn, pace.copies, len(after))
            receivers += [entry] * self._send_updates(
                entry.member, pace.only(levels), pace.packets - len(receivers)
            )
        return receivers

    def _wanted(self, entry: Entry) -> bool:
        """Alive and suspect members, and failed ones for a while: they may refute."""
        context = self._context
        member = entry.member
        if entry is context.me:
            return False
        if member.is_active:
            return True
        return (
            member.state is MemberState.FAILED
            and context.now - entry.changed_at <= context.config.gossip_to_dead_time
        )


def _with_last(targets: list[Entry], nearest: list[Entry]) -> list[Entry]:
    """The same with the nearest successor as the last, and nobody twice."""
    return [entry for entry in targets if entry not in nearest] + nearest
