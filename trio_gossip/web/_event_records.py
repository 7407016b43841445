"""The JSON objects of ``/events`` and ``/stream``, in the form that a client has asked for."""

from __future__ import annotations

import attrs

from trio_gossip._model.as_json import Record, event_record
from trio_gossip._model.events import Event, MemberEvent, MessageReceived
from trio_gossip._util.attachments import START
from trio_gossip._util.white_space import readable_value
from trio_gossip.codec._services import release_of


@attrs.frozen
class DroppedPayload:
    """A message whose payload has been emptied, and the number of bytes that it had."""

    message: MessageReceived
    size: int


def drop_payload(message: MessageReceived) -> DroppedPayload:
    """Describe a message without referring to its payload, so that the memory can be freed."""
    return DroppedPayload(attrs.evolve(message, payload=b""), len(message.payload))


def timed_record(event: Event | DroppedPayload, unix_time: float, *, has_payloads: bool) -> Record:
    """Convert an event to a JSON object with its time, and with its size if it is a message."""
    if isinstance(event, MessageReceived) and not has_payloads:
        event = drop_payload(event)

    record: Record = {"time": round(unix_time, 3)}
    if isinstance(event, DroppedPayload):
        return record | event_record(event.message) | {"size": event.size, "payload_dropped": True}
    record |= event_record(event)
    if isinstance(event, MessageReceived):
        record["size"] = len(event.payload)
    if isinstance(event, MemberEvent):
        record["member"]["version"] = release_of(event.member)
    return record


def readable_record(record: Record) -> Record:
    """Return an event's record with its value or payload as people should see it."""
    readable = dict(record)
    for name in ("value", "payload"):
        if data := record.get(name):
            readable[name] = readable_value(data)
            # A text can look like the sizes that have replaced the attachments.
            if data.startswith(START) and not readable[name].startswith(START):
                readable["has_attachments"] = True
    return readable
