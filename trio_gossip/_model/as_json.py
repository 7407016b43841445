"""Conversion of events and members to JSON objects, for the command line and the web routes."""

from __future__ import annotations

import base64
import re
from typing import Any, Final, TypeAlias

from trio_gossip._model.describe import why
from trio_gossip._model.events import (
    ContactLost,
    ContactRegained,
    Event,
    JoinResult,
    Lagged,
    MemberUpdated,
    MessageReceived,
    NameConflict,
)
from trio_gossip._model.members import Member
from trio_gossip._model.tags import NO_SERF_TAGS, unpack_tags

Record: TypeAlias = dict[str, Any]
"""One JSON object. An event has the field ``event`` and its own fields; printing adds ``time``.

A payload or value stays bytes, until ``in_parts.py`` writes the record.
"""

_CAPITAL: Final = re.compile(r"(?<!^)(?=[A-Z])")


def event_name(cls: type) -> str:
    """Return the JSON name of an event class, such as ``member_failed`` for ``MemberFailed``."""
    return _CAPITAL.sub("_", cls.__name__).lower()


def event_record(event: Event | JoinResult) -> Record:
    """Convert an event to a JSON object."""
    record: Record = {"event": event_name(type(event))}
    match event:
        case MessageReceived():
            record["sender"] = event.sender
            record["payload"] = event.payload
            record["delivery"] = event.delivery.value
            if event.name:
                record["name"] = event.name
        case NameConflict():
            record["existing"] = member_record(event.existing)
            record["other"] = str(event.other)
            if event.holder is not None:
                record["holder"] = str(event.holder)
        case ContactLost() | ContactRegained():
            pass
        case Lagged():
            record["missed"] = event.missed
        case JoinResult():
            record["seed"] = event.seed
            record["joined"] = event.joined
            record["address"] = str(event.address) if event.address is not None else None
            record["members"] = event.members
            record["error"] = str(event.error) if event.error is not None else None
        case _:  # all remaining events are membership changes
            record["member"] = member_record(event.member)
            if isinstance(event, MemberUpdated):
                before = event.previous
                record["previous"] = member_record(before) if before is not None else None
            record["reason"] = event.reason.value
            record["why"] = why(event)
            record["accusers"] = list(event.accusers)
            record["tried"] = list(event.tried)
            if event.evidence is not None:
                record["evidence"] = str(event.evidence)
                record["testimony"] = {name: str(found) for name, found in event.testimony}
                record["steps"] = {step: round(ago, 6) for step, ago in event.steps}
            record["health_score"] = event.health_score
            record["version"] = event.version
    return record


def member_record(member: Member) -> Record:
    """Convert a member to a JSON object."""
    return {
        "name": member.name,
        "address": str(member.address),
        "state": member.state.value,
        "incarnation": member.incarnation,
        "life": member.life,
        **meta_fields(member.meta),
    }


def meta_fields(meta: bytes) -> Record:
    """Return the JSON fields for metadata: its text, and its tags if it has any."""
    tags = unpack_tags(meta)
    meta = b"" if meta == NO_SERF_TAGS else meta
    return text_fields("meta", meta) | ({"tags": tags} if tags else {})


def text_fields(name: str, data: bytes) -> Record:
    """Return ``data`` as a text field, plus a base64 field if it is not valid UTF-8."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        text = data.decode(errors="backslashreplace")
        return {name: text, f"{name}_base64": base64.b64encode(data).decode()}
