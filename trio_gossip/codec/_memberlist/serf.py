"""The codec for Serf: memberlist's wire format, in which every user message is a Serf message.

User messages in packets are passed to the Serf service as updates, and the user state at the end of
a push/pull is kept.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

import attrs

from trio_gossip.codec._memberlist.codec import USER, MemberlistCodec
from trio_gossip.codec._memberlist.streams import StreamReader
from trio_gossip.codec._services import SERF_SERVICE
from trio_gossip.codec.messages import ServiceNews, UserMessage

if TYPE_CHECKING:
    from trio_gossip.codec._traits import Traits
    from trio_gossip.codec.messages import Message


SERF_KEYS: Final = 1
"""Code of the key rotation service, which uses Serf queries in this wire format."""

STATE_BYTES_MAX: Final = 1024 * 1024
"""Maximum size in bytes of Serf's state at the end of a push/pull. Larger state is skipped."""


class SerfCodec(MemberlistCodec):
    """The :class:`~trio_gossip.codec.Codec` for clusters of Serf agents."""

    traits: ClassVar[Traits] = attrs.evolve(
        MemberlistCodec.traits,
        plain_messages=False,
        news_of=frozenset((SERF_SERVICE, SERF_KEYS)),
    )

    def encode(self, message: Message) -> bytes:
        """Encode a message. A service update becomes a memberlist user message."""
        if isinstance(message, ServiceNews):
            return bytes((USER,)) + message.payload
        return super().encode(message)

    def unpack_untrusted(self, data: bytes) -> list[Message]:
        """Decode a packet, and turn its user messages into updates for the Serf service."""
        return [
            ServiceNews(SERF_SERVICE, message.payload) if type(message) is UserMessage else message
            for message in super().unpack_untrusted(data)
        ]

    def stream_decoder(self, *, accepted: bool) -> StreamReader:
        """Return a new stream decoder that keeps Serf's push/pull state."""
        return StreamReader(self._name, state_max=STATE_BYTES_MAX)
