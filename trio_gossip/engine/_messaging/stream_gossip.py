"""Gossip over streams, for members behind a firewall that blocks datagrams."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from trio_gossip._model.errors import LocalProtocolError, RemoteProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.codec._services import STREAM_GOSSIP_SERVICE
from trio_gossip.codec.messages import Alive, Announce, Broadcast, Dead, ServiceNews, Suspect
from trio_gossip.engine._service import RequestRefusedError, Service

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._service import Host


IN_FLIGHT_MAX: Final = 64
"""Maximum number of gossip packets in flight over streams. Further packets are sent as datagrams,
and may be lost.
"""


class StreamGossip(Service):
    """The service that tunnels gossip packets to members that ack probes only over streams."""

    code = STREAM_GOSSIP_SERVICE

    handlers: Mapping[type, Callable[[Any, Address], None]]
    """The handler for each message type."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._in_flight = 0

    def attach(self, host: Host) -> None:
        self._host = host

    def call(self, command: object, token: int) -> None:
        raise LocalProtocolError("the stream gossip service has no commands")

    def carry(self, member: Member, packet: bytes) -> bool:
        """Try to send a packet over a stream. Return False if the caller must also send a datagram.

        The datagram is needed if no stream could be started, or if datagrams may still reach the
        member.
        """
        context = self._context
        if self._in_flight >= IN_FLIGHT_MAX:
            return False
        is_stream_only = context.paths.lacks_datagrams(member.name)

        def ended(answer: bytes | Exception) -> None:
            self._in_flight -= 1
            # A peer that refuses the stream, as a busy one does, may still receive datagrams.
            if is_stream_only and isinstance(answer, RemoteProtocolError):
                context.outbox.send(packet, member.address, member.name)

        try:
            self._host.request(member.name, packet, ended)
        except LocalProtocolError:  # The member is gone, or too many requests are in flight.
            return False
        self._in_flight += 1
        context.counters.increment("packet_carried")
        return is_stream_only

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        """Handle the gossip messages in a tunnelled packet as if they had arrived in a datagram."""
        context = self._context
        try:
            messages = context.codec.unpack_untrusted(payload)
        except DecodeError as error:
            raise RequestRefusedError(f"this packet is {error.reason}") from None
        assert context.source is not None, "a request has a source"
        context.counters.increment("packet_carried_in")
        for message in messages if context.accepts_packet(messages, context.source) else ():
            if isinstance(message, Alive | Suspect | Dead | Broadcast | Announce | ServiceNews):
                self.handlers[type(message)](message, context.source)
        return b""
