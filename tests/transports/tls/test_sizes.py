"""The frames and the queue of packets on a TLS connection, at their boundaries."""

from tests.sizes import around, cuts_near, patterned
from trio_gossip import Address
from trio_gossip_transports._tls.packets.link import (
    _LENGTH_BYTES,
    FRAME_BYTES_MAX,
    QUEUE_BYTES_MAX,
    FrameReader,
    PacketLink,
    frame,
)


def test_a_packet_is_delivered_with_its_last_byte_wherever_a_read_ends():
    reader = FrameReader()
    for size in (*around(1, 256), FRAME_BYTES_MAX):
        packet = patterned(size)
        end = _LENGTH_BYTES + size
        for start, rest in cuts_near(frame(packet) + frame(b"next"), _LENGTH_BYTES, end):
            early = reader.feed_untrusted(start)
            assert early == ([packet] if len(start) >= end else [])
            assert early + reader.feed_untrusted(rest) == [packet, b"next"]


def test_the_queue_drops_a_packet_only_once_it_is_over_its_size():
    link = PacketLink(Address("a", 1), None, is_accepted=False, used=0.0)
    count, rest = divmod(QUEUE_BYTES_MAX, FRAME_BYTES_MAX)
    sizes = [FRAME_BYTES_MAX] * count + [rest]
    assert sum(link.put(bytes(size)) for size in sizes) == 0
    assert link.put(b"x") == 1
