"""Memberlist's wire with Serf on it: each message of the application is one of Serf's."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

import attrs

from trio_gossip.codec._memberlist.codec import USER, MemberlistCodec
from trio_gossip.codec._memberlist.streams import StreamReader
from trio_gossip.codec.messages import ServiceNews, UserMessage

if TYPE_CHECKING:
    from trio_gossip.codec._traits import Traits
    from trio_gossip.codec.messages import Message

SERF_SERVICE: Final = 12
"""Code of the service that speaks Serf. It is not on the wire, which has only this one."""

SERF_KEYS: Final = 1
"""Code of the service that changes keys, here by Serf's questions."""

STATE_BYTES_MAX: Final = 1024 * 1024
"""Bytes of Serf's state at the end of an exchange; a longer one is not read."""


class SerfCodec(MemberlistCodec):
    """Speaks as a Serf agent does."""

    traits: ClassVar[Traits] = attrs.evolve(
        MemberlistCodec.traits,
        plain_messages=False,
        news_of=frozenset((SERF_SERVICE, SERF_KEYS)),
    )

    def encode(self, message: Message) -> bytes:
        """See :class:`MemberlistCodec`."""
        if isinstance(message, ServiceNews):
            return bytes((USER,)) + message.payload
        return super().encode(message)

    def unpack_untrusted(self, data: bytes) -> list[Message]:
        """See :class:`~trio_gossip.codec._base.Codec`."""
        return [
            ServiceNews(SERF_SERVICE, each.payload) if type(each) is UserMessage else each
            for each in super().unpack_untrusted(data)
        ]

    def stream_decoder(self, *, accepted: bool) -> StreamReader:
        """See :class:`~trio_gossip.codec._base.Codec`."""
        del accepted
        return StreamReader(self._name, state_max=STATE_BYTES_MAX)
