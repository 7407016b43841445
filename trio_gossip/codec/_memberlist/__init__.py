"""The wire format of hashicorp/memberlist: a type byte followed by a MessagePack map."""

from trio_gossip.codec._memberlist.codec import MemberlistCodec

__all__ = ["MemberlistCodec"]
