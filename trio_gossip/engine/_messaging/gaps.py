"""Broadcasts that this member has missed: noticed by their numbers, fetched from the sender."""

from __future__ import annotations

import math
import struct
from collections import deque
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.lru import LRUDict
from trio_gossip._util.token_bucket import MOMENT, TokenBucket
from trio_gossip.codec.messages import Announce, Broadcast
from trio_gossip.engine._messaging.sequence import Seen
from trio_gossip.engine._queue.pace import overtaking_time
from trio_gossip.services.base import RequestRefusedError, Service

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from trio_gossip.engine._context import Context
    from trio_gossip.engine._messaging.sequence import Numbers
    from trio_gossip.services.base import Host

MISSED_SERVICE: Final = 10
"""The code under which members ask each other for them."""

KEPT_MAX: Final = 1024
"""Own broadcasts that are kept for members that missed one. Beyond it the oldest is forgotten, and
a member that asks for it is told so."""

TRIES: Final = 6
"""How often in a row broadcasts are asked for in vain: where a quarter of all packets is lost, one
in sixty that was missed stays missed."""

BITS: Final = 64
"""Broadcasts that one question can name."""

ASKED_MAX: Final = 256
"""Of more broadcasts that one has overtaken, only so many last ones are asked for: a member that
was away for long is not sent what it has missed."""

GAPS_MAX: Final = 1024
"""Ranges of missing broadcasts that are watched at once; those of one more are not asked for."""

ASK_RATE: Final = 100.0
"""Questions a second, and at once: a member that comes back from a cut lacks something of all, and
asks one after the other."""

RETOLD_RATE: Final = 100.0
"""Packets of broadcasts that are sent again in a second; a member that gets no answer asks
again."""

RETOLD_BURST: Final = 200
"""How many of these packets may follow each other at once."""

ASKERS_SHARE: Final = 0.5
"""Of both for one member: one that asks for ever leaves something for others."""

_QUESTION: Final = 0
_GONE: Final = 1
_FORM: Final = struct.Struct(">BQQQ")


@attrs.define(slots=True, weakref_slot=False)
class _Gap:
    """Missing broadcasts of one origin; bit ``i`` stands for the counter ``first + i``."""

    origin: str
    epoch: int
    first: int
    mask: int
    ask_at: float
    tries: int = 0


class GapRecovery(Service):
    """Asks the origin for broadcasts that later ones have overtaken and that do not come.

    Gossip reaches everybody nearly always: with the packets full, one delivery in ten thousand is
    missing. Counters are without gaps, so a member that has missed one knows it when it hears the
    next, and its origin has it. The last broadcast of a member has no next one; but it is alone
    then, and goes to the certain members of the gossiper as well.

    Args:
        node: what the engine shares.
        numbers: of our own broadcasts.
        given_up: told of an origin of which broadcasts are no longer awaited.
        is_held: whether a long broadcast is still here, so that a member that is told of it can
            fetch it.
    """

    code = MISSED_SERVICE

    def __init__(
        self,
        context: Context,
        numbers: Numbers,
        given_up: Callable[[str], None],
        is_held: Callable[[Announce], bool],
    ) -> None:
        self._context = context
        self._numbers = numbers
        self._given_up = given_up
        self._is_held = is_held
        self._seen = Seen(self._overtaken)
        self.is_new = self._seen.is_new
        """Note a broadcast; see :meth:`Seen.is_new`."""
        self.knows = self._seen.knows
        """See :meth:`Seen.knows`."""
        self._gaps: deque[_Gap] = deque()
        """The one to be asked for first is the first."""
        self._wait = overtaking_time(context.config)
        """Seconds for which a broadcast may be late before it is asked for, again each time."""
        self._asks = TokenBucket(ASK_RATE, ASK_RATE)
        self._kept: LRUDict[int, Broadcast | Announce] = LRUDict()
        self._keyed: LRUDict[object, int] = LRUDict()
        self._retold = TokenBucket(RETOLD_RATE, RETOLD_BURST)
        self._shares: dict[str, TokenBucket] = {}

    def attach(self, host: Host) -> None:
        """See :class:`Service`."""
        self._host = host

    def call(self, command: object, token: int) -> None:
        """There are no commands."""
        raise LocalProtocolError("missed broadcasts are asked for without a command")

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        """Questions come in packets."""
        raise RequestRefusedError("this service answers in packets")

    # -- the sender ---------------------------------------------------------------------

    def keep(self, message: Broadcast | Announce, key: object | None) -> None:
        """Remember a broadcast of our own. A former one of the same ``key`` is not sent again: it
        would come after the one that has replaced it.
        """
        self._kept.put(message.counter, message, KEPT_MAX)
        if key is not None:
            self._kept.pop(self._keyed.pop(key, 0), None)
            self._keyed.put(key, message.counter, KEPT_MAX)

    def news_untrusted(self, payload: bytes, source: str) -> None:
        """A member lacks broadcasts of ours, or has none of those that we lack."""
        if len(payload) != _FORM.size or payload[0] not in (_QUESTION, _GONE):
            self._host.bump("missed_malformed")
            return
        kind, epoch, first, mask = _FORM.unpack(payload)
        (self._asked if kind == _QUESTION else self._gone)(source, epoch, first, mask)

    def _asked(self, source: str, epoch: int, first: int, mask: int) -> None:
        """Each packet that goes back is a reaction of its own to the one that came, of which there
        are few: a forged question brings little, and a member that lacks more asks again.
        """
        context = self._context
        entry = context.table.get(source)
        if entry is None or not context.is_peer(source, entry.member.address) or not mask:
            return
        self._numbers.heard(epoch, first + mask.bit_length() - 1)
        if not self._kept:
            return
        last = next(reversed(self._kept))
        found: list[Broadcast | Announce] = []
        gone = 0
        for at in _bits(mask):
            message = self._find(epoch, first + at)
            if message is not None:
                found.append(message)
            elif first + at < last:
                gone |= 1 << at
        if gone and context.spend_answer():
            self._host.send(source, _FORM.pack(_GONE, epoch, first, gone))
        while found and context.spend_answer():
            if not self._may_retell(source):
                context.counters.increment("broadcast_not_retold", len(found))
                return
            count = context.outbox.first_packet(entry.member.address, source, found)
            context.counters.increment("broadcast_retold", count)
            del found[:count]

    def _may_retell(self, source: str) -> bool:
        share = self._shares.get(source)
        if share is None:
            share = TokenBucket(ASKERS_SHARE * RETOLD_RATE, ASKERS_SHARE * RETOLD_BURST)
            self._shares[source] = share
        return share.try_acquire(self._context.now) and self._retold.try_acquire(self._context.now)

    def forget(self, name: str) -> None:
        """A member was reaped."""
        self._shares.pop(name, None)

    def _find(self, epoch: int, counter: int) -> Broadcast | Announce | None:
        """A broadcast of our own that can be sent again."""
        message = self._kept.get(counter)
        if message is None or message.epoch != epoch:
            return None
        return message if isinstance(message, Broadcast) or self._is_held(message) else None

    # -- the receiver -------------------------------------------------------------------

    def _overtaken(self, origin: str, epoch: int, first: int, last: int) -> None:
        """These have not come, and a later one has."""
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
        """Ask for what has not come in the meantime."""
        now = self._context.now
        gaps = self._gaps
        while gaps and gaps[0].ask_at <= now + MOMENT:
            gap = gaps[0]
            missing = self._seen.lacking(gap.origin, gap.epoch, gap.first, gap.mask)
            if missing != gap.mask:  # the last question was no vain one
                gap.mask = missing
                gap.tries = 0
            if gap.mask and gap.tries < TRIES:
                ready_at = self._asks.ready_at(now)
                if ready_at > now:  # it stays the first one, with all its tries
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
            return  # perhaps next time
        self._asks.try_acquire(context.now)
        context.counters.increment("broadcast_asked", gap.mask.bit_count())
        self._host.send(gap.origin, _FORM.pack(_QUESTION, gap.epoch, gap.first, gap.mask))

    def doubt(self, message: Announce) -> None:
        """Ask for one that was announced, and that nobody gives. An origin that has never sent it
        learns that way that others take what it does send for old.
        """
        if self._asks.ready_at(self._context.now) <= self._context.now:
            self._ask(_Gap(message.origin, message.epoch, message.counter, 1, math.inf))

    def _gone(self, origin: str, epoch: int, first: int, mask: int) -> None:
        """The origin itself has not got them any more: nobody else is to be asked either."""
        for gap in self._gaps:
            if (gap.origin, gap.epoch, gap.first) == (origin, epoch, first):
                # Some may have come meanwhile, from others.
                gone = self._seen.lacking(origin, epoch, first, gap.mask & mask)
                self._context.counters.increment("broadcast_gone", gone.bit_count())
                gap.mask &= ~mask
                self._given_up(origin)

    def awaited(self, origin: str, epoch: int, first: int) -> Iterator[int]:
        """What may still come of an origin since it is asked for, from the counter ``first`` on:
        the lowest counter of each range.
        """
        for gap in self._gaps:
            if gap.origin == origin and gap.epoch == epoch:
                mask = gap.mask >> max(0, first - gap.first)
                if mask:
                    yield max(first, gap.first) + (mask & -mask).bit_length() - 1


def _bits(mask: int) -> Iterator[int]:
    """The positions of the bits that are set, rising."""
    return (at for at in range(mask.bit_length()) if mask >> at & 1)
