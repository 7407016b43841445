"""Delivery of broadcasts, either on arrival or in per-sender FIFO order."""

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
"""Maximum seconds that a broadcast waits for earlier broadcasts from the same sender. After that,
the missing broadcasts are skipped, and are discarded if they arrive later.
"""

HELD_BACK_MAX: Final = 1024
"""Maximum number of broadcasts, from all senders, that are held back for ordering. Beyond the
limit, the gaps of the sender that has waited longest are skipped.
"""

HELD_BACK_BYTES_MAX: Final = 4 * 1024 * 1024
"""Maximum bytes of broadcasts that are held back for ordering. Beyond the limit, the gaps of the
sender that has waited longest are skipped.
"""

_TIMER: Final = ("in_order", 0)


@attrs.define(slots=True, weakref_slot=False)
class _ReorderBuffer:
    """The reorder buffer for one epoch of one sender.

    Attributes:
        epoch: The sender's epoch.
        next_counter: The counter of the next broadcast to deliver.
        check_at: The time at which to check whether that broadcast is still awaited. It is valid
            only while ``held`` is not empty.
        held: The payload and arrival time of each early broadcast, by counter, in order of arrival.
    """

    epoch: int
    next_counter: int = 1
    check_at: float = math.inf
    held: dict[int, tuple[bytes, float]] = attrs.Factory(dict[int, tuple[bytes, float]])

    @property
    def since(self) -> float:
        """Return the arrival time of the broadcast that has waited longest."""
        return next(iter(self.held.values()))[1]


class InOrder:
    """A hold-back queue for broadcasts that arrive out of order, if ``broadcasts_in_order`` is set.

    A broadcast first waits briefly for all earlier broadcasts. After that, it waits only for those
    that are still being requested or fetched. Both the wait and the memory are bounded, so a
    permanently lost message delays its sender's later messages only briefly, and other senders'
    messages not at all.

    Args:
        context: The engine's shared state.
        awaited: Given an origin, an epoch and a first counter, returns counters that are still
            being requested or fetched. The result may be partial, but must include the lowest such
            counter.
    """

    def __init__(self, context: Context, awaited: Callable[[str, int, int], Iterable[int]]) -> None:
        self._context = context
        self._awaited = awaited
        self._is_on = context.config.broadcasts_in_order
        self._reorder_wait = min(overtaking_time(context.config), HOLD_BACK_SECONDS)
        self._senders: OrderedDict[str, _ReorderBuffer] = OrderedDict()
        self._waiting: dict[str, _ReorderBuffer] = {}
        """The senders that have broadcasts held back."""
        self.held = 0
        """Number of broadcasts that are held back."""
        self.bytes = 0
        """Total size of the payloads that are held back."""

    def deliver(self, message: Broadcast | Announce, payload: bytes) -> None:
        """Deliver a new broadcast, or hold it back until its predecessors have been delivered."""
        if not self._is_on:
            self._notify(message.origin, payload)
            return
        counter = message.counter
        sender = self._sender(message.origin, message.epoch)
        # Each process starts counting just above a multiple of ``LIFE_STEP``. A long-lived one
        # passes such counters too, which shows if a lower one is delivered or held.
        is_first = sender.next_counter == 1 and counter % LIFE_STEP == 1
        if is_first and counter < min(sender.held, default=math.inf):
            # This is the first broadcast of the sender's process, so it has no predecessors.
            sender.next_counter = counter
        if message.epoch < sender.epoch or counter < sender.next_counter or counter in sender.held:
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

    def recheck(self, origin: str) -> None:
        """Recheck a sender's held broadcasts, after a missing one was given up."""
        sender = self._waiting.get(origin)
        if sender is not None:
            self._advance(origin, sender)
            self._set_timer()

    def timeout(self) -> None:
        """Handle the timer: deliver the broadcasts that have waited long enough."""
        now = self._context.now + MOMENT
        for origin, sender in list(self._waiting.items()):
            if sender.check_at <= now:
                self._give_up(origin, now - HOLD_BACK_SECONDS)
                self._advance(origin, sender)
        self._set_timer()

    def _sender(self, origin: str, epoch: int) -> _ReorderBuffer:
        sender = self._senders.get(origin)
        if sender is None or sender.epoch < epoch:
            if sender is not None:
                # No more broadcasts of the previous epoch are expected.
                self._give_up(origin, math.inf)
            sender = _ReorderBuffer(epoch)
            self._senders[origin] = sender
            if len(self._senders) > ORIGINS_MAX:
                oldest = next(iter(self._senders))
                self._give_up(oldest, math.inf)
                del self._senders[oldest]
        self._senders.move_to_end(origin)
        return sender

    def _advance(self, origin: str, sender: _ReorderBuffer) -> None:
        """Deliver the broadcasts that need not wait any longer, and schedule the next check."""
        now = self._context.now + MOMENT
        self._release(origin, sender)
        while sender.held:
            sender.check_at = sender.since + self._reorder_wait
            if sender.check_at > now:
                return
            first = min(sender.held)
            if any(at < first for at in self._awaited(origin, sender.epoch, sender.next_counter)):
                sender.check_at = sender.since + HOLD_BACK_SECONDS
                return
            sender.next_counter = first
            self._release(origin, sender)

    def _release(self, origin: str, sender: _ReorderBuffer) -> None:
        """Deliver consecutive broadcasts, up to the next gap."""
        while sender.next_counter in sender.held:
            payload, _ = sender.held.pop(sender.next_counter)
            sender.next_counter += 1
            self.held -= 1
            self.bytes -= len(payload)
            self._notify(origin, payload)
        if not sender.held:
            self._waiting.pop(origin, None)

    def _give_up(self, origin: str, since: float) -> None:
        """Deliver the broadcasts that arrived by ``since``, skipping all gaps before them."""
        sender = self._senders[origin]
        last = max((at for at, (_, arrived) in sender.held.items() if arrived <= since), default=0)
        for counter in sorted(sender.held):
            if counter > last:
                break
            if counter > sender.next_counter:
                self._context.counters.increment("broadcast_not_awaited")
                sender.next_counter = counter
            self._release(origin, sender)

    def _set_timer(self) -> None:
        timers = self._context.timers
        due = min((sender.check_at for sender in self._waiting.values()), default=math.inf)
        if due == math.inf:
            timers.cancel(_TIMER)
        elif due != timers.deadline(_TIMER):
            timers.set(_TIMER, due)

    def _notify(self, origin: str, payload: bytes) -> None:
        self._context.outbox.notify(MessageReceived(origin, payload))
