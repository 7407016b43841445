"""User events: what a program tells all members, each of which hears of it once."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import Delivery, MessageReceived
from trio_gossip.services._serf.clock import Clock, SeenBuffer
from trio_gossip.services._serf.wire import EVENT_BYTES_MAX, UserEvent, write_event

if TYPE_CHECKING:
    from trio_gossip.services.base import Host


@attrs.frozen
class Announce:
    """An event of this member. With a ``key``, members may keep the last one of its name only, and
    this one replaces a queued one of the same key.
    """

    name: str
    payload: bytes = attrs.field(repr=False)
    key: bytes | None = None


class Events:
    """Tells events, and those of others to the application."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._seen = SeenBuffer(clock)

    def attach(self, host: Host) -> None:
        """Take the host."""
        self._host = host

    def announce(self, command: Announce) -> None:
        """Tell all members.

        Raises:
            LocalProtocolError: it is too long.
        """
        name, payload = command.name, command.payload
        event = UserEvent(self._clock.time, name, payload, command.key is not None)
        data = write_event(event)
        if len(data) > EVENT_BYTES_MAX:
            raise LocalProtocolError(
                f"an event with a name and {len(payload)} bytes takes {len(data)} of them, and at"
                f" most {EVENT_BYTES_MAX} are allowed"
            )
        self._clock.tick()
        self._seen.is_new(event.time, (name, payload), len(data))
        key = event.time if command.key is None else command.key
        self._host.tell(("event", self._host.name, key), data, is_ours=True)

    def receive(self, event: UserEvent) -> bool:
        """An event came; True if others may not know it."""
        if not self._clock.witness(event.time):
            self._host.bump("serf_time")
            return False
        size = len(event.name) + len(event.payload)
        if not self._seen.is_new(event.time, (event.name, event.payload), size):
            return False
        self._host.notify(MessageReceived("", event.payload, Delivery.BROADCAST, event.name))
        return True

    def start_at(self, time: int) -> None:
        """What was told before this member came is not for it."""
        self._seen.oldest = max(self._seen.oldest, time)

    def recent(self) -> list[dict[str, object]]:
        """The last events, for members that have missed some."""
        return [
            {
                "Events": [
                    {"Name": name, "Payload": payload}
                    for name, payload in cast("list[tuple[str, bytes]]", items)
                ],
                "LTime": time,
            }
            for time, items in self._seen.latest()
        ]
