"""The memberlist wire format, byte for byte as Go programs write it."""

from __future__ import annotations

import pytest

from trio_gossip._model.addresses import Address
from trio_gossip.codec import DecodeError
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec.messages import (
    Ack,
    Alive,
    Dead,
    Leave,
    Nack,
    Ping,
    Record,
    Suspect,
    SyncEnd,
    SyncMembers,
    SyncOpen,
    Unknown,
    UserMessage,
)

HERE = Address("127.0.0.1", 7946)
VERSIONS = bytes((1, 5, 2, 0, 0, 0))
CODEC = MemberlistCodec("me", 375)

VECTORS = [
    (Ping(42, "b", "a"), "0083a44e6f6465a162a55365714e6f2aaa536f757263654e6f6465a161"),
    (Ack(42), "0282a75061796c6f6164c0a55365714e6f2a"),
    (Nack(42), "0b81a55365714e6f2a"),
    (Suspect(200, "b", "a"), "0383a446726f6da161ab496e6361726e6174696f6eccc8a44e6f6465a162"),
    (Dead(1, "b", "b"), "0583a446726f6da162ab496e6361726e6174696f6e01a44e6f6465a162"),
    (UserMessage("", b"hi"), "086869"),
    (
        Alive(1, "a", HERE, b"", VERSIONS),
        (
            "0486a441646472a47f000001ab496e6361726e6174696f6e01a44d657461a0a44e6f6465a161a4506f7274cd1f0a"
            "a356736ea6010502000000"
        ),
    ),
]


@pytest.mark.parametrize(("message", "encoded"), VECTORS, ids=lambda value: type(value).__name__)
def test_messages_are_written_and_read_as_in_go(message, encoded):
    assert CODEC.encode(message).hex() == encoded
    assert CODEC.unpack_untrusted(bytes.fromhex(encoded)) == [message]


def test_a_ping_without_a_target_is_for_the_local_member():
    assert CODEC.unpack_untrusted(bytes.fromhex("0081a55365714e6f2a")) == [Ping(42, "me", "")]


def test_checksummed_and_compressed_packets_are_unwrapped():
    packed = "0982a4416c676f00a3427566ac00c3081c48b0a0c183040302"  # "a" repeated 32 times
    assert CODEC.unpack_untrusted(bytes.fromhex(packed)) == [Unknown(ord("a"))]
    assert CODEC.unpack_untrusted(bytes.fromhex("0ca5cfa8170b81a55365714e6f2a")) == [Nack(42)]
    with pytest.raises(DecodeError, match="checksum"):
        CODEC.unpack_untrusted(bytes.fromhex("0ca5cfa8160b81a55365714e6f2a"))


def test_a_malformed_message_does_not_affect_the_rest_of_the_packet():
    bad = bytes.fromhex("0381ab496e6361726e6174696f6e00")
    packet = CODEC.pack([bad, CODEC.encode(Nack(1))])
    assert CODEC.unpack_untrusted(packet) == [Unknown(3), Nack(1)]


def test_a_leave_is_encoded_as_a_dead_message_and_a_ping():
    assert CODEC.unpack_untrusted(CODEC.encode(Leave(7, 3, "b"))) == [
        Dead(3, "b", "b"),
        Ping(7, "me", "b"),
    ]


def test_an_ipv4_mapped_address_is_reencoded_in_its_original_form():
    long = Address("127.0.0.1", 7946)
    encoded = CODEC.encode(Alive(1, "a", long, b"", VERSIONS))
    mapped = encoded.replace(b"\xa4\x7f\0\0\1", b"\xb0" + bytes(10) + b"\xff\xff\x7f\0\0\1")
    (read,) = CODEC.unpack_untrusted(mapped)
    assert read.address == long
    assert CODEC.encode(read) == mapped


@pytest.mark.long
def test_a_table_is_decoded_when_split_at_any_byte():
    records = [Record(f"m{number}", HERE, b"x", VERSIONS, 5, 0) for number in range(3)]
    frames = [SyncOpen("", HERE, joining=True, count=3), SyncMembers(records), SyncEnd(3)]
    data = b"".join(map(CODEC.encode_frame, frames))
    for cut in range(len(data)):
        reader = CODEC.stream_decoder(accepted=True)
        found = reader.feed_untrusted(data[:cut]) + reader.feed_untrusted(data[cut:])
        assert [type(frame) for frame in found] == [SyncOpen, SyncMembers, SyncEnd]
        assert found[1].records == records
