"""Gossip for members that no datagram reaches, by stream: a firewall may let only these through."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from trio_gossip._model.errors import LocalProtocolError, RemoteProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.codec.messages import Alive, Announce, Broadcast, Dead, ServiceNews, Suspect
from trio_gossip.services.base import RequestRefusedError, Service

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.engine._context import Context
    from trio_gossip.services.base import Host

STREAM_GOSSIP_SERVICE: Final = 11
"""The code under which members take packets by stream. Older ones refuse them, and get datagrams:
perhaps only their answers are lost."""

UNDER_WAY_MAX: Final = 64
"""Packets that are carried at once; further ones are sent as such, and may be lost."""


class StreamGossip(Service):
    """Wraps packets of gossip into requests to those that answer probes by stream only."""

    code = STREAM_GOSSIP_SERVICE

    handlers: Mapping[type, Callable[[Any, Address], None]]
    """The handler of each type of message."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._under_way = 0

    def attach(self, host: Host) -> None:
        """See :class:`Service`."""
        self._host = host

    def call(self, command: object, token: int) -> None:
        """There are no commands."""
        raise LocalProtocolError("packets are carried without a command")

    def carry(self, member: Member, packet: bytes) -> bool:
        """Send a packet by stream; False if it is to go by itself as well, as it may arrive."""
        context = self._context
        if self._under_way >= UNDER_WAY_MAX:
            return False
        is_alone = context.paths.lacks_datagrams(member.name)

        def ended(answer: bytes | Exception) -> None:
            self._under_way -= 1
            if is_alone and isinstance(answer, RemoteProtocolError):  # an older member
                context.outbox.send(packet, member.address, member.name)

        try:
            self._host.request(member.name, packet, ended)
        except LocalProtocolError:  # it is gone, or too many requests are under way
            return False
        self._under_way += 1
        context.counters.increment("packet_carried")
        return is_alone

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        """Take the gossip in a packet as if it had come as a datagram."""
        context = self._context
        try:
            messages = context.codec.unpack_untrusted(payload)
        except DecodeError as error:
            raise RequestRefusedError(f"this packet is {error.reason}") from None
        assert context.source is not None, "a request has a source"
        for message in messages:
            if isinstance(message, Alive | Suspect | Dead | Broadcast | Announce | ServiceNews):
                self.handlers[type(message)](message, context.source)
        return b""
