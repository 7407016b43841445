"""Recovery of missed broadcasts by negative acknowledgement.

memberlist has no such recovery.
"""

from __future__ import annotations

import math
import struct
from collections import deque
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.lru import LRUDict
from trio_gossip._util.token_bucket import MOMENT, TokenBucket
from trio_gossip.codec._services import GAP_RECOVERY_SERVICE
from trio_gossip.codec.messages import Announce, Broadcast
from trio_gossip.engine._messaging.sequence import DuplicateFilter
from trio_gossip.engine._queue.pace import overtaking_time
from trio_gossip.engine._service import RequestRefusedError, Service

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from trio_gossip.engine._context import Context
    from trio_gossip.engine._messaging.sequence import BroadcastSequence
    from trio_gossip.engine._service import Host


KEPT_MAX: Final = 1024
"""Maximum number of this member's own broadcasts that are kept for retransmission. Beyond the
limit, the oldest broadcast is dropped, and a member that requests it is told that it is gone.
"""

TRIES: Final = 6
"""Maximum number of consecutive unanswered requests for a missed broadcast. At 25 % packet loss,
one missed broadcast in sixty is never recovered.
"""

BITS: Final = 64
"""Number of broadcasts that one request can name."""

ASKED_MAX: Final = 256
"""Maximum number of broadcasts that are requested for one gap. Of a longer gap, only the most
recent broadcasts are requested, so a member that was away for a long time is not sent the whole
backlog.
"""

GAPS_MAX: Final = 1024
"""Maximum number of ranges of missing broadcasts that are tracked. Broadcasts in further ranges are
not requested.
"""

ASK_RATE: Final = 100.0
"""Rate limit per second, and burst size, for retransmission requests. A member that returns from a
partition has gaps for every origin, and requests them in turn.
"""

RESEND_RATE: Final = 100.0
"""Rate limit, in packets per second, for retransmitted broadcasts. A member that gets no response
repeats its request.
"""

RESEND_BURST: Final = 200
"""Burst size, in packets, for retransmitted broadcasts."""

REQUESTER_SHARE: Final = 0.5
"""Fraction of the retransmission rate and burst that one member may use, so that a member that
never stops requesting cannot starve the others.
"""

_REQUEST: Final = 0
_GONE: Final = 1
_FORMAT: Final = struct.Struct(">BQQQ")


@attrs.define(slots=True, weakref_slot=False)
class _Gap:
    """A range of missing broadcasts from one origin. Bit ``i`` stands for counter ``first + i``."""

    origin: str
    epoch: int
    first: int
    mask: int
    ask_at: float
    tries: int = 0


class GapRecovery(Service):
    """The service that requests missing broadcasts from their origin, and retransmits our own.

    Gossip almost always reaches every member: with full packets, one delivery in ten thousand is
    missed. Counters are consecutive, so a member notices the loss when the next broadcast arrives,
    and the origin still has a copy. The loss of an origin's last broadcast cannot be noticed this
    way. But that broadcast does not compete with later ones for space, so it also reaches the fixed
    successors to which each member gossips.

    Args:
        context: The engine's shared state.
        numbers: The sequence numbers of this member's broadcasts.
        given_up: Called with an origin when some of its broadcasts are no longer awaited.
        is_held: Returns whether the payload of a long broadcast is still stored, so that a member
            that receives the announcement can fetch it.
    """

    code = GAP_RECOVERY_SERVICE

    def __init__(
        self,
        context: Context,
        numbers: BroadcastSequence,
        given_up: Callable[[str], None],
        is_held: Callable[[Announce], bool],
    ) -> None:
        self._context = context
        self._numbers = numbers
        self._given_up = given_up
        self._is_held = is_held
        self._seen = DuplicateFilter(self._on_skipped)
        self.is_new = self._seen.is_new
        """Shortcut for :meth:`DuplicateFilter.is_new`."""
        self.knows = self._seen.knows
        """Shortcut for :meth:`DuplicateFilter.knows`."""
        self._gaps: deque[_Gap] = deque()
        """The gaps, in the order in which their requests are due."""
        self._wait = overtaking_time(context.config)
        """Seconds to wait for a late broadcast before the first request, and between requests."""
        self._requests = TokenBucket(ASK_RATE, ASK_RATE)
        self._kept: LRUDict[int, Broadcast | Announce] = LRUDict()
        self._keyed: LRUDict[object, int] = LRUDict()
        self._resends = TokenBucket(RESEND_RATE, RESEND_BURST)
        self._shares: dict[str, TokenBucket] = {}

    def attach(self, host: Host) -> None:
        self._host = host

    def call(self, command: object, token: int) -> None:
        raise LocalProtocolError("the gap recovery service has no commands")

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        raise RequestRefusedError("this service answers in packets")

    # -- the sender ---------------------------------------------------------------------

    def keep(self, message: Broadcast | Announce, key: object | None) -> None:
        """Keep one of this member's broadcasts for retransmission.

        An earlier broadcast with the same ``key`` is dropped, because a retransmission would arrive
        after the broadcast that replaced it.
        """
        self._kept.put(message.counter, message, KEPT_MAX)
        if key is not None:
            self._kept.pop(self._keyed.pop(key, 0), None)
            self._keyed.put(key, message.counter, KEPT_MAX)

    def news_untrusted(self, payload: bytes, source: str) -> None:
        """Handle a retransmission request, or an origin's notice that broadcasts are gone."""
        if len(payload) != _FORMAT.size or payload[0] not in (_REQUEST, _GONE):
            self._host.bump("missed_malformed")
            return
        kind, epoch, first, mask = _FORMAT.unpack(payload)
        if kind == _REQUEST:
            self._on_request(source, epoch, first, mask)
        else:
            self._on_gone(source, epoch, first, mask)

    def _on_request(self, source: str, epoch: int, first: int, mask: int) -> None:
        """Retransmit the requested broadcasts, and report those that are gone.

        Each response packet counts against the small budget of responses to one incoming packet. So
        a forged request causes little traffic, and a member that lacks more broadcasts asks again.
        """
        context = self._context
        entry = context.table.get(source)
        if entry is None or not context.is_peer(source, entry.member.address) or not mask:
            return
        self._numbers.observe(epoch, first + mask.bit_length() - 1)
        # With nothing kept, there is no last counter to tell gone broadcasts from unsent ones.
        if not self._kept:
            return
        last = next(reversed(self._kept))
        found: list[Broadcast | Announce] = []
        gone = 0
        for at in _bits(mask):
            message = self._find(epoch, first + at)
            if message is not None:
                found.append(message)
            # A higher counter has not been used yet, so it must not be reported as gone.
            elif first + at < last:
                gone |= 1 << at
        if gone and context.spend_answer():
            self._host.send(source, _FORMAT.pack(_GONE, epoch, first, gone))
        while found and context.spend_answer():
            if not self._may_resend(source):
                context.counters.increment("broadcast_not_retold", len(found))
                return
            count = context.outbox.first_packet(entry.member.address, source, found)
            context.counters.increment("broadcast_retold", count)
            del found[:count]

    def _may_resend(self, source: str) -> bool:
        share = self._shares.get(source)
        if share is None:
            share = TokenBucket(REQUESTER_SHARE * RESEND_RATE, REQUESTER_SHARE * RESEND_BURST)
            self._shares[source] = share
        return share.try_acquire(self._context.now) and self._resends.try_acquire(self._context.now)

    def forget(self, name: str) -> None:
        self._shares.pop(name, None)

    def _find(self, epoch: int, counter: int) -> Broadcast | Announce | None:
        """Return one of this member's broadcasts, or None if it cannot be retransmitted."""
        message = self._kept.get(counter)
        if message is None or message.epoch != epoch:
            return None
        return message if isinstance(message, Broadcast) or self._is_held(message) else None

    # -- the receiver -------------------------------------------------------------------

    def _on_skipped(self, origin: str, epoch: int, first: int, last: int) -> None:
        """Record that the counters from ``first`` to ``last`` were skipped by a later broadcast."""
        ask_at = self._context.now + self._wait
        if not self._gaps:
            self._host.set_deadline(ask_at)
        for start in range(max(first, last - ASKED_MAX + 1), last + 1, BITS):
            if len(self._gaps) >= GAPS_MAX:
                self._context.counters.increment("broadcast_not_asked")
                return
            mask = (1 << min(BITS, last + 1 - start)) - 1
            self._gaps.append(_Gap(origin, epoch, start, mask, ask_at))

    def handle_timeout(self) -> None:
        """Request the broadcasts that are overdue, and give up on those requested too often."""
        now = self._context.now
        gaps = self._gaps
        # ``MOMENT`` covers a timer that rounding fires early, which would else be set again
        # forever.
        while gaps and gaps[0].ask_at <= now + MOMENT:
            gap = gaps[0]
            missing = self._seen.missing(gap.origin, gap.epoch, gap.first, gap.mask)
            if missing != gap.mask:  # Some broadcasts have arrived, so reset the attempts.
                gap.mask = missing
                gap.tries = 0
            if gap.mask and gap.tries < TRIES:
                ready_at = self._requests.ready_at(now)
                if ready_at > now:  # The gap stays first in the queue, and uses up no attempt.
                    self._context.counters.increment("broadcast_asked_late")
                    self._host.set_deadline(ready_at)
                    return
                self._ask(gap)
                gap.tries += 1
                gap.ask_at = now + self._wait
                gaps.rotate(-1)
                continue
            gaps.popleft()
            if gap.mask:
                self._context.counters.increment("broadcast_missed", gap.mask.bit_count())
                self._given_up(gap.origin)
        self._host.set_deadline(gaps[0].ask_at if gaps else math.inf)

    def _ask(self, gap: _Gap) -> None:
        context = self._context
        entry = context.table.get(gap.origin)
        if entry is None or not entry.member.is_active:
            return  # The origin may be active again by the next attempt.
        self._requests.try_acquire(context.now)
        context.counters.increment("broadcast_asked", gap.mask.bit_count())
        self._host.send(gap.origin, _FORMAT.pack(_REQUEST, gap.epoch, gap.first, gap.mask))

    def query_origin(self, message: Announce) -> None:
        """Request a broadcast from its origin, because no announcer has supplied the payload.

        If the origin never sent that broadcast, it learns from the request that other members would
        discard its real broadcasts as duplicates.
        """
        if self._requests.ready_at(self._context.now) <= self._context.now:
            self._ask(_Gap(message.origin, message.epoch, message.counter, 1, math.inf))

    def _on_gone(self, origin: str, epoch: int, first: int, mask: int) -> None:
        """Stop requesting broadcasts that their origin no longer has."""
        for gap in self._gaps:
            if (gap.origin, gap.epoch, gap.first) == (origin, epoch, first):
                # Some of them may have arrived from other members in the meantime.
                gone = self._seen.missing(origin, epoch, first, gap.mask & mask)
                self._context.counters.increment("broadcast_gone", gone.bit_count())
                gap.mask &= ~mask
                self._given_up(origin)

    def awaited(self, origin: str, epoch: int, first: int) -> Iterator[int]:
        """Yield the lowest counter, from ``first`` on, of each range still being requested."""
        for gap in self._gaps:
            if gap.origin == origin and gap.epoch == epoch:
                mask = gap.mask >> max(0, first - gap.first)
                if mask:
                    yield max(first, gap.first) + (mask & -mask).bit_length() - 1


def _bits(mask: int) -> Iterator[int]:
    return (at for at in range(mask.bit_length()) if mask >> at & 1)
