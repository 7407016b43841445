"""The recent events that a member keeps for ``/events``, bounded by number and by bytes.

The log is sans-IO. It keeps events as they arrive, and encodes them only for a request. Messages
have a limit of their own, so that they never displace a join or a failure.
"""

from __future__ import annotations

import heapq
import itertools
from collections import OrderedDict, deque
from typing import Final

import attrs

from trio_gossip._model.as_json import Record
from trio_gossip._model.events import Event, Lagged, MessageReceived
from trio_gossip.web._event_records import DroppedPayload, drop_payload, timed_record

EVENTS_KEPT: Final = 500
"""Number of recent events other than messages kept for ``/events``. Older ones are discarded."""

MESSAGES_KEPT: Final = 500
"""Number of recent messages kept for ``/events``. Older ones are discarded."""

SMALL_PAYLOAD_BYTES: Final = 2 * 1024
"""Size up to which a payload stays whole for as long as ``/events`` lists its message."""

PAYLOAD_BYTES_KEPT: Final = 256 * 1024
"""Total size of the newest payloads above ``SMALL_PAYLOAD_BYTES`` kept for ``/events``. A message
whose payload does not fit is listed without it, and has ``payload_dropped``.
"""


@attrs.frozen
class _Entry:
    """An event in the log. Its number gives the order, because the clock may step back."""

    number: int
    unix_time: float
    event: Event | DroppedPayload


class EventLog:
    """A member's recent events."""

    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._others: deque[_Entry] = deque(maxlen=EVENTS_KEPT)
        self._messages: deque[_Entry] = deque()
        """The messages. Only the small ones have their payloads here."""
        self._whole: OrderedDict[int, MessageReceived] = OrderedDict()
        """The newest large messages with their payloads, by the number of their entry."""
        self._payload_bytes = 0

    def add(self, event: Event, unix_time: float) -> None:
        """Keep an event, and discard what no longer fits."""
        number = next(self._numbers)
        if isinstance(event, Lagged):
            event = self._absorb_previous_lag(event)
        if not isinstance(event, MessageReceived):
            self._others.append(_Entry(number, unix_time, event))
            return

        if len(self._messages) >= MESSAGES_KEPT:
            oldest = self._messages.popleft()
            self._discard_payload(oldest.number)
        if len(event.payload) <= SMALL_PAYLOAD_BYTES:
            self._messages.append(_Entry(number, unix_time, event))
        else:
            self._messages.append(_Entry(number, unix_time, drop_payload(event)))
            self._keep_payload(number, event)

    def records(self, *, has_payloads: bool) -> list[Record]:
        """Return the events as JSON objects, oldest first."""
        records: list[Record] = []
        for entry in heapq.merge(self._others, self._messages, key=lambda entry: entry.number):
            event = self._whole.get(entry.number, entry.event)
            records.append(timed_record(event, entry.unix_time, has_payloads=has_payloads))
        return records

    def _absorb_previous_lag(self, lag: Lagged) -> Lagged:
        """Remove the previous lag if only messages have followed it, and return the sum of both.

        A flood of messages causes many lags, which would displace the joins and failures.
        """
        previous = self._others[-1].event if self._others else None
        if not isinstance(previous, Lagged):
            return lag
        self._others.pop()
        return Lagged(previous.missed + lag.missed)

    def _keep_payload(self, number: int, message: MessageReceived) -> None:
        size = len(message.payload)
        if size > PAYLOAD_BYTES_KEPT:
            return  # it would displace every other payload, and still not fit
        self._whole[number] = message
        self._payload_bytes += size
        while self._payload_bytes > PAYLOAD_BYTES_KEPT:
            oldest_number = next(iter(self._whole))
            self._discard_payload(oldest_number)

    def _discard_payload(self, number: int) -> None:
        message = self._whole.pop(number, None)
        if message is not None:
            self._payload_bytes -= len(message.payload)
