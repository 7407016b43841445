"""How a member finds out whether a peer supports topics, and whether it subscribes to any."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.codec._services import TOPICS_CAPABILITY, supports

if TYPE_CHECKING:
    from trio_gossip._model.members import Member


SUBSCRIPTION_QUERY: Final = b"?"
"""The payload of a request that only asks whether a member subscribes to anything."""

# The two responses to that request.
SUBSCRIBES: Final = b"\1"
SUBSCRIBES_TO_NOTHING: Final = b"\0"


def has_topics(member: Member) -> bool:
    return member.is_active and supports(member, TOPICS_CAPABILITY)
