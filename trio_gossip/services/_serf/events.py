"""Serf's user events: application broadcasts that each member delivers at most once."""

from __future__ import annotations

from typing import TYPE_CHECKING

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import Delivery, MessageReceived
from trio_gossip.services._serf.clock import Clock, SeenBuffer
from trio_gossip.services._serf.wire import EVENT_BYTES_MAX, UserEvent, write_event

if TYPE_CHECKING:
    from trio_gossip.engine._service import Host


@attrs.frozen
class Announce:
    """A command to broadcast a user event.

    If ``key`` is given, receivers may coalesce events with the same name and keep only the latest,
    and the event replaces any queued event with the same key.
    """

    name: str
    payload: bytes = attrs.field(repr=False)
    key: bytes | None = None


class Events:
    """The sender of local user events, and the receiver of other members' events."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._seen: SeenBuffer[tuple[str, bytes]] = SeenBuffer(clock)
        """The names and payloads of recent events."""
        self._host: Host  # set by `attach`

    def attach(self, host: Host) -> None:
        self._host = host

    def announce(self, command: Announce) -> None:
        """Gossip an event to all members.

        Raises:
            LocalProtocolError: The event is too long.
        """
        name = command.name
        payload = command.payload
        if len(payload) > EVENT_BYTES_MAX:  # encoding a huge payload would stall the member
            raise LocalProtocolError(
                f"a payload of {len(payload)} bytes is over the limit of {EVENT_BYTES_MAX} bytes"
                " for an event"
            )
        event = UserEvent(self._clock.time, name, payload, coalesces=command.key is not None)
        data = write_event(event)
        if len(data) > EVENT_BYTES_MAX:
            raise LocalProtocolError(
                f"an event with a payload of {len(payload)} bytes encodes to {len(data)} bytes,"
                f" which is over the limit of {EVENT_BYTES_MAX} bytes"
            )
        self._clock.tick()
        # The event comes back by gossip, and must not be delivered to its own sender.
        self._seen.remember(event.time, (name, payload), len(data))
        # An event replaces a queued one with the same key. Its time is a key that no other has.
        key = event.time if command.key is None else command.key
        self._host.tell(("event", self._host.name, key), data, is_ours=True)

    def receive(self, event: UserEvent) -> bool:
        """Deliver a received event if it is new, and return whether to gossip it further."""
        if not self._clock.witness(event.time):
            self._host.bump("serf_time")
            return False
        size = len(event.name) + len(event.payload)
        if not self._seen.remember(event.time, (event.name, event.payload), size):
            return False
        self._host.notify(MessageReceived("", event.payload, Delivery.BROADCAST, event.name))
        return True

    def start_at(self, time: int) -> None:
        """Ignore events before ``time``, which were sent before this member joined."""
        self._seen.oldest = max(self._seen.oldest, time)

    def recent(self) -> list[dict[str, object]]:
        """Return the recent events for a push/pull state, from which peers recover missed ones."""
        return [
            {
                "Events": [{"Name": name, "Payload": payload} for name, payload in items],
                "LTime": time,
            }
            for time, items in self._seen.latest()
        ]
