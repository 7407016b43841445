"""Encrypted packets and streams are distinguished from garbage."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.codec.vectors import COMPOUND, MESSAGES
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native.frames import FrameDecoder
from trio_gossip.codec._native.sealed import is_sealed_packet, is_sealed_stream
from trio_gossip.codec.messages import StreamAck
from trio_gossip_transports._encrypted.sealing.memberlist import MemberlistSealer
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import label_header
from trio_gossip_transports._encrypted.sealing.memberlist_streams import MemberlistStreamSealer
from trio_gossip_transports._encrypted.sealing.native import NativeSealer
from trio_gossip_transports._encrypted.sealing.streams import StreamSealer
from trio_gossip_transports._keyring.key import Key
from trio_gossip_transports._keyring.keyring import Keyring

codec = NativeCodec()
RING = Keyring([Key.generate()])
ADDRESS = ("10.0.0.1", 7946)


def packet_error(data):
    with pytest.raises(DecodeError) as caught:
        codec.unpack_untrusted(data)
    return caught.value.reason


def stream_error(data):
    with pytest.raises(DecodeError) as caught:
        FrameDecoder().feed_untrusted(data)
    return caught.value.reason


def recognisable_packet(label):
    """Return a packet in memberlist's encrypted format that is recognisable as encrypted.

    One nonce in fourteen starts like a plaintext message, which makes its packet unrecognisable.
    """
    at = 2 + len(label) + 1 if label else 1
    while True:
        sealed = MemberlistSealer(RING, label).seal(b"x", ADDRESS, 0.0)
        first = sealed[0][0][at]
        if not 0x80 <= first <= 0x8F and first not in (0xDE, 0xDF):
            return list(sealed)


@pytest.mark.parametrize("label", [b"", b"town"])
def test_encrypted_packets_and_notices_are_recognised(label):
    hello = NativeSealer(RING, label).seal(b"x", ADDRESS, 0.0)
    for data, _ in (*hello, *recognisable_packet(label)):
        assert packet_error(data) == "sealed"
    stranger = NativeSealer(Keyring([Key.generate()]), label)
    notices = [out for data, _ in hello for out, _ in stranger.open(data, ADDRESS, 0.0)[1]]
    assert notices
    assert [packet_error(data) for data in notices] == ["sealed"] * len(notices)


def test_every_native_encrypted_packet_type_is_recognised():
    for first in range(256):
        assert is_sealed_packet(bytes((first,)) + bytes(50)) is (first in {*range(0xE1, 0xE6), 1})
    assert not is_sealed_packet(b"\xe5" + bytes(4))
    assert not is_sealed_packet(b"")


def test_plaintext_memberlist_packets_are_not_classed_as_encrypted():
    for map_header in (0x80, 0x8F, 0xDE, 0xDF):
        assert not is_sealed_packet(bytes((1, map_header)) + bytes(50))
    assert not is_sealed_packet(b"\x01" + bytes(27))
    assert is_sealed_packet(b"\x01" + bytes(28))
    assert not is_sealed_packet(b"\xf4\x04town\x01\x86" + bytes(50))
    assert not is_sealed_packet(b"\xf4\x04town")
    assert not is_sealed_packet(b"\xf4")


def test_the_start_of_an_encrypted_stream_is_recognised():
    assert stream_error(StreamSealer(RING, b"", accepted=False).outgoing) == "sealed"
    assert stream_error(MemberlistStreamSealer(RING, b"", accepted=False).seal(b"x")) == "sealed"
    for first in (0xE8, 0xE9, 0xEA, 0x0A):
        assert stream_error(bytes((first, 0, 1, 2, 3))) == "sealed"
        assert stream_error(label_header(b"town") + bytes((first, 0, 1, 2, 3))) == "sealed"
    for first in (0xE7, 0xEB, 0x09, 0xF4, 0xF5):
        assert stream_error(bytes((first, 0, 1, 2, 3))) == "frame_length"
    assert not is_sealed_stream(b"\xf4\x04town")


def test_encryption_is_detected_only_at_the_start_of_a_stream():
    decoder = FrameDecoder()
    assert decoder.feed_untrusted(codec.encode_frame(StreamAck(1))) == [StreamAck(1)]
    with pytest.raises(DecodeError, match="frame_length"):
        decoder.feed_untrusted(b"\xe8\x00\x01\x02")
    decoder = FrameDecoder()
    with pytest.raises(DecodeError, match="frame_length"):
        decoder.feed_untrusted(codec.encode_frame(StreamAck(1)) + b"\xe8\x00\x01\x02")


def test_no_valid_plaintext_packet_looks_encrypted():
    for message, _ in MESSAGES:
        assert not is_sealed_packet(codec.pack([codec.encode(message)]))
    assert not is_sealed_packet(bytes.fromhex(COMPOUND[1].replace(" ", "")))


@given(st.binary(max_size=80))
def test_encryption_detection_never_raises_on_arbitrary_bytes(data):
    is_sealed_packet(data)
    is_sealed_stream(data)
