"""Capabilities of a wire format, which the engine checks instead of the format's name."""

from __future__ import annotations

from typing import Final

import attrs

from trio_gossip._model.members import INCARNATION_JUMP_MAX, INCARNATION_MAX
from trio_gossip._util.exports import exported_from


@exported_from("trio_gossip.codec")
@attrs.frozen(kw_only=True)
class Traits:
    """The capabilities and restrictions of a wire format.

    The defaults describe the native protocol. They also apply to a codec without a ``traits``
    attribute.
    """

    incarnation_max: int = INCARNATION_MAX
    """Highest incarnation that the format can encode."""
    accusation_whole: int = INCARNATION_JUMP_MAX
    """Highest incarnation at which a suspect or dead message is taken at face value, regardless of
    the member's known incarnation.
    """
    accusation_jump: int = INCARNATION_JUMP_MAX
    """Maximum amount by which a suspect or dead message above ``accusation_whole`` can raise a
    member's known incarnation. It is lower in formats where a forged message could otherwise
    exhaust the range of incarnations.
    """
    looks_first: bool = False
    """True if push/pull needs a preflight.

    In such a format, a push/pull reveals the whole membership table and cannot be refused. So
    before a push/pull with a peer that is not an active member, the engine first reads that peer's
    table.
    """
    one_write: bool = False
    """True if the peer reads only one encrypted frame in each direction of a stream, so that all
    data must be sent in a single write.
    """
    ends_speak: bool = False
    """True if closing a stream acknowledges a message, and peers log a reset as an error. The
    engine then never resets a stream deliberately.
    """
    empty_messages: bool = True
    """True if a message sent over a stream may be empty."""
    plain_messages: bool = True
    """True if peers accept application messages that are not wrapped in a service's envelope."""
    has_services: bool = True
    """True if peers support more than membership and user messages: service requests, service
    updates and reachability checks.
    """
    news_of: frozenset[int] = frozenset()
    """Codes of the services that need only update messages, and so work even if ``has_services`` is
    false.
    """
    moves_names: bool = True
    """True if peers accept a new address for a member before they have given up on its old
    address.
    """
    numbered_broadcasts: bool = True
    """True if a broadcast carries its origin and a sequence number, which identify duplicates."""


NATIVE: Final = Traits()


def traits_of(codec: object) -> Traits:
    """Return the traits of a codec's wire format."""
    return getattr(codec, "traits", NATIVE)
