"""The codec of each wire."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.codec._native.codec import NativeCodec

if TYPE_CHECKING:
    from trio_gossip.codec._base import Codec

_NATIVE: Final = NativeCodec()

CODE_MAX: Final = b"\x0f"
"""Packets of memberlist begin with a code that is no higher, and native ones with a higher byte."""

NACK_SHARE: Final = 0.375
"""Of the probe interval a Go member leaves at least half to its helpers, and does not say so. A
relay answers at four fifths of what it was told: 0.3 intervals fit all of memberlist's profiles."""


def codec_for(wire: str, *, name: str, cluster: str, probe_interval: float) -> Codec:
    """The codec of a member, by its settings."""
    if wire == "native":
        return NativeCodec(cluster)
    from trio_gossip.codec._memberlist import MemberlistCodec  # most clusters never need them
    from trio_gossip.codec._memberlist.serf import SerfCodec

    codec = SerfCodec if wire == "serf" else MemberlistCodec
    return codec(name, int(1000 * NACK_SHARE * probe_interval))


def reader_of(packet: bytes) -> Codec:
    """The codec that reads a packet, of whatever wire it is: one of memberlist begins with a small
    number. For reading traces.
    """
    if packet[:1] > CODE_MAX:
        return _NATIVE
    return codec_for("memberlist", name="", cluster="", probe_interval=0.0)
