"""The provenance of a claim, which determines how far it is trusted and where a response goes.

The source address of a datagram can be forged. The peer host of an established stream cannot be
forged by an off-path attacker, and a transport with certificates also authenticates names.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.events import Reason

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Alive, Message
    from trio_gossip.engine._context import Context


@attrs.define(slots=True, weakref_slot=False)
class ClaimOrigin:
    """The path on which a claim arrived.

    Attributes:
        reason: The reason given in the events that the claim causes.
        address: Source address of the packet; None if no response can be sent by datagram.
        host: Peer host of the established stream, if the claim arrived on a stream.
        peer: The name that the stream's peer gave for itself.
        called: True if this member opened the stream, which proves that the peer is reachable.
        names: The peer's names that the transport has authenticated; empty if there are none.
    """

    reason: Reason
    address: Address | None = None
    host: str | None = None
    peer: str | None = None
    names: tuple[str, ...] = ()
    called: bool = False

    def vouches_for(self, name: str) -> tuple[str, ...]:
        """Return the peer's authenticated names if they include ``name``, else an empty tuple."""
        return self.names if name in self.names else ()

    def is_of(self, member: Member | Alive) -> bool:
        """Return whether the claim arrived on a stream from ``member``'s host, under its name.

        Unlike a packet, such a stream cannot be forged from another host.
        """
        return self.peer == member.name and self.host == member.address.host

    def answer(self, context: Context, peer_name: str | None, message: Message) -> None:
        """Send a message to the source of the packet, if the claim arrived in a packet."""
        if self.address is not None:
            context.reply(self.address, peer_name, message)


OWN: Final = ClaimOrigin(Reason.PROBE_FAILED)
"""The origin of the claims that this member makes itself."""
