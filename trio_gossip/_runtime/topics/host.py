"""The driver interface that topics use, and the capability bit that announces topic support."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip._runtime.rpc.connection import Host as ConnectionHost

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.drain import Draining

TOPICS_CAPABILITY: Final = 0x20
"""The bit of the highest wire version by which a member announces support for topics."""

SUBSCRIPTION_QUERY: Final = b"?"
"""The payload of a request that only asks whether a member subscribes to anything."""


class Host(ConnectionHost, Protocol):
    """The parts of the driver that topics use."""

    draining: Draining


def has_topics(member: Member) -> bool:
    """Return whether a member is active and supports topics."""
    return member.is_active and bool(member.versions[1] & TOPICS_CAPABILITY)
