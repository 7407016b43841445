"""Delivers broadcasts: as they come, or those of each sender in the order of sending."""

from __future__ import annotations

import math
from collections import OrderedDict
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.events import MessageReceived
from trio_gossip._util.token_bucket import MOMENT
from trio_gossip.engine._messaging.sequence import LIFE_STEP, ORIGINS_MAX
from trio_gossip.engine._queue.pace import overtaking_time

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip.codec.messages import Announce, Broadcast
    from trio_gossip.engine._context import Context

HOLD_BACK_SECONDS: Final = 5.0
"""Seconds for which a broadcast waits for those that were sent before it. Then they are given up,
and are not delivered when they come after all."""

HELD_BACK_MAX: Final = 1024
"""Broadcasts of all senders that are held back for the sake of their order; with one more, the gap
before the one that has waited longest is given up."""

HELD_BACK_BYTES_MAX: Final = 4 * 1024 * 1024
"""Bytes of broadcasts that are held back; with more, the same happens."""

_TIMER: Final = ("in_order", 0)


@attrs.define(slots=True, weakref_slot=False)
class _Sender:
    """What waits of one life of a sender.

    Attributes:
        epoch: which life.
        following: the counter that is to be delivered next.
        look_at: when to see whether that one is still to come; while something is held.
        held: by counter what has come too early, with the time, the earliest first.
    """

    epoch: int
    following: int = 1
    look_at: float = math.inf
    held: dict[int, tuple[bytes, float]] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.held = {}

    @property
    def since(self) -> float:
        """When the first one came that waits."""
        return next(iter(self.held.values()))[1]


class InOrder:
    """Holds back what has overtaken others, unless ``broadcasts_in_order`` is off.

    For a moment it waits for all that was sent before, and then only for what is still to come:
    because it is asked for or fetched. The time for that is short and the room is bounded, so that
    one message that is lost for good keeps up neither its sender's later ones for long nor those of
    other senders at all.

    Args:
        node: what the engine shares.
        awaited: what is still to come of a life of a sender, from a counter on: some counters, and
            the lowest one among them.
    """

    def __init__(self, context: Context, awaited: Callable[[str, int, int], Iterable[int]]) -> None:
        self._context = context
        self._awaited = awaited
        self._is_on = context.config.broadcasts_in_order
        self._moment = min(overtaking_time(context.config), HOLD_BACK_SECONDS)
        self._senders: OrderedDict[str, _Sender] = OrderedDict()
        self._waiting: dict[str, _Sender] = {}
        """Those of which something is held."""
        self.held = 0
        """Broadcasts that wait."""
        self.bytes = 0
        """Their bytes."""

    def deliver(self, message: Broadcast | Announce, payload: bytes) -> None:
        """A broadcast has come, for the first time."""
        if not self._is_on:
            self._notify(message.origin, payload)
            return
        counter = message.counter
        sender = self._sender(message.origin, message.epoch)
        is_first = sender.following == 1 and counter % LIFE_STEP == 1
        if is_first and counter < min(sender.held, default=math.inf):
            sender.following = counter  # the first one of that life: nothing was sent before it
        if message.epoch < sender.epoch or counter < sender.following or counter in sender.held:
            self._context.counters.increment("broadcast_too_late")
            return
        sender.held[counter] = (payload, self._context.now)
        self._waiting[message.origin] = sender
        self.held += 1
        self.bytes += len(payload)
        self._advance(message.origin, sender)
        while self.held > HELD_BACK_MAX or self.bytes > HELD_BACK_BYTES_MAX:
            self._give_up(min(self._waiting, key=lambda name: self._waiting[name].since), math.inf)
        self._set_timer()

    def look(self, origin: str) -> None:
        """Something of this sender is no longer awaited."""
        sender = self._waiting.get(origin)
        if sender is not None:
            self._advance(origin, sender)
            self._set_timer()

    def timeout(self) -> None:
        """Timer: something has waited for long enough."""
        now = self._context.now + MOMENT
        for origin, sender in list(self._waiting.items()):
            if sender.look_at <= now:
                self._give_up(origin, now - HOLD_BACK_SECONDS)
                self._advance(origin, sender)
        self._set_timer()

    # -- inside -------------------------------------------------------------------------

    def _sender(self, origin: str, epoch: int) -> _Sender:
        sender = self._senders.get(origin)
        if sender is None or sender.epoch < epoch:
            if sender is not None:
                self._give_up(origin, math.inf)  # of a former life nothing will come any more
            sender = self._senders[origin] = _Sender(epoch)
            if len(self._senders) > ORIGINS_MAX:
                oldest = next(iter(self._senders))
                self._give_up(oldest, math.inf)
                del self._senders[oldest]
        self._senders.move_to_end(origin)
        return sender

    def _advance(self, origin: str, sender: _Sender) -> None:
        """Deliver what need not wait any more, and say when to look again."""
        now = self._context.now + MOMENT
        self._release(origin, sender)
        while sender.held:
            sender.look_at = sender.since + self._moment
            if sender.look_at > now:
                return
            first = min(sender.held)
            if any(at < first for at in self._awaited(origin, sender.epoch, sender.following)):
                sender.look_at = sender.since + HOLD_BACK_SECONDS
                return
            sender.following = first
            self._release(origin, sender)

    def _release(self, origin: str, sender: _Sender) -> None:
        """Deliver what nothing is missing before."""
        while sender.following in sender.held:
            payload, _ = sender.held.pop(sender.following)
            sender.following += 1
            self.held -= 1
            self.bytes -= len(payload)
            self._notify(origin, payload)
        if not sender.held:
            self._waiting.pop(origin, None)

    def _give_up(self, origin: str, since: float) -> None:
        """Deliver all that has waited since then, and what was sent before it."""
        sender = self._senders[origin]
        last = max((at for at, (_, came) in sender.held.items() if came <= since), default=0)
        for counter in sorted(sender.held):
            if counter > last:
                break
            if counter > sender.following:
                self._context.counters.increment("broadcast_not_awaited")
                sender.following = counter
            self._release(origin, sender)

    def _set_timer(self) -> None:
        timers = self._context.timers
        due = min((sender.look_at for sender in self._waiting.values()), default=math.inf)
        if due == math.inf:
            timers.cancel(_TIMER)
        elif due != timers.deadline(_TIMER):
            timers.set(_TIMER, due)

    def _notify(self, origin: str, payload: bytes) -> None:
        self._context.outbox.notify(MessageReceived(origin, payload))
