"""The wire of hashicorp/memberlist: MessagePack maps behind a byte for their type."""

from trio_gossip.codec._memberlist.codec import MemberlistCodec

__all__ = ["MemberlistCodec"]
