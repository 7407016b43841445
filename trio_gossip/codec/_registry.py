"""Selection of a codec, by the ``wire`` setting or by the first byte of a packet."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.codec._native.codec import NativeCodec

if TYPE_CHECKING:
    from trio_gossip.codec._base import Codec

_NATIVE: Final = NativeCodec()

CODE_MAX: Final = b"\x0f"
"""Highest first byte of a memberlist packet. Native packets start with a higher byte."""

NACK_SHARE: Final = 0.375
"""Time budget assumed for a memberlist indirect ping, as a fraction of the probe interval.

The message has no budget field, but a Go member leaves its intermediaries at least half of the
interval. An intermediary sends its nack after 80% of the budget, so after 0.3 intervals. That is in
time for all of memberlist's profiles.
"""


def codec_for(wire: str, *, name: str, cluster: str, probe_interval: float) -> Codec:
    """Return the codec for a member with the given settings."""
    if wire == "native":
        return NativeCodec(cluster)
    # Imported lazily, because most clusters use the native protocol.
    from trio_gossip.codec._memberlist import MemberlistCodec
    from trio_gossip.codec._memberlist.serf import SerfCodec

    codec = SerfCodec if wire == "serf" else MemberlistCodec
    return codec(name, int(1000 * NACK_SHARE * probe_interval))


def reader_of(packet: bytes) -> Codec:
    """Return a codec that can decode ``packet``, in either wire format. Used to read traces."""
    if packet[:1] > CODE_MAX:
        return _NATIVE
    return codec_for("memberlist", name="", cluster="", probe_interval=0.0)
