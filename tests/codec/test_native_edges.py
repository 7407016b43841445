"""Edge cases of native packets and frames: cluster ids, hosts, and counts of messages."""

import cbor2
import pytest

from tests.codec.vectors import IPV4, VERSIONS
from trio_gossip._model.addresses import Address
from trio_gossip._model.members import NAME_BYTES_MAX
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native import fields
from trio_gossip.codec._native.frame_coders import decode_frame
from trio_gossip.codec._native.frames import FRAMES_PER_FEED_MAX, FrameDecoder
from trio_gossip.codec._native.version import WIRE_VERSION
from trio_gossip.codec.messages import (
    LAZY_PUSH_BYTES_MAX,
    Announce,
    Belongs,
    Nack,
    Record,
    StreamAck,
    StreamPing,
    Suspect,
    SyncMembers,
    Unknown,
    Withdraw,
)

PLAIN = NativeCodec()
NAMED = NativeCodec("ours")


def packet_of(codec, *messages):
    return codec.pack([codec.encode(message) for message in messages])


def received(frame):
    (decoded,) = FrameDecoder().feed_untrusted(PLAIN.encode_frame(frame))
    return decoded


def test_our_own_cluster_id_is_not_passed_on_as_a_message():
    assert NAMED.unpack_untrusted(packet_of(NAMED, Nack(1))) == [Nack(1)]


def test_a_packet_with_only_our_cluster_id_is_not_decoded_as_empty():
    assert NAMED.unpack_untrusted(packet_of(NAMED)) == [Belongs(fields.cluster_mark("ours"))]


def test_a_named_cluster_reads_every_message_of_a_packet_without_an_id():
    messages = [Nack(1), Nack(2)]
    assert NAMED.unpack_untrusted(packet_of(PLAIN, *messages)) == messages


def test_a_packet_of_another_cluster_is_rejected():
    with pytest.raises(DecodeError, match="cluster"):
        NAMED.unpack_untrusted(packet_of(NativeCodec("theirs"), Nack(1)))


def test_a_packet_that_lacks_its_second_message_is_rejected():
    whole = packet_of(PLAIN, Nack(1), Nack(2))
    with pytest.raises(DecodeError):
        PLAIN.unpack_untrusted(whole.removesuffix(PLAIN.encode(Nack(2))))


def test_a_packet_that_ends_after_a_long_head_is_rejected():
    with pytest.raises(DecodeError):
        PLAIN.unpack_untrusted(bytes((0x98, 2, WIRE_VERSION)))


@pytest.mark.parametrize("host", ["127.1", "0", "1.2.3.4.5"])
def test_a_number_that_only_a_resolver_could_take_for_an_ip_address_is_no_host(host):
    with pytest.raises(DecodeError, match="field"):
        fields.address(f"{host}:7946")


def test_an_ipv4_address_may_arrive_as_text():
    assert fields.address("10.0.0.1:7946") == Address("10.0.0.1", 7946)


def test_a_flood_of_tiny_frames_is_refused_unless_they_belong_to_calls():
    count = FRAMES_PER_FEED_MAX + 1
    assert len(FrameDecoder().feed_untrusted(PLAIN.encode_frame(Withdraw(1)) * count)) == count
    with pytest.raises(DecodeError, match="frames_too_small"):
        FrameDecoder().feed_untrusted(PLAIN.encode_frame(StreamAck(1)) * count)


@pytest.mark.parametrize("count", [23, 24, 255, 256])
def test_a_table_chunk_keeps_its_records_with_each_length_of_head(count):
    chunk = SyncMembers([Record(f"m{at}", IPV4, b"", VERSIONS, 1, 0) for at in range(count)])
    assert received(chunk) == chunk


def test_a_truncated_table_chunk_is_told_apart_from_one_with_a_wrong_field():
    body = cbor2.dumps([WIRE_VERSION, SyncMembers.code, 0])
    with pytest.raises(DecodeError, match="field"):
        decode_frame(body)
    with pytest.raises(DecodeError, match="cbor"):
        decode_frame(body[:-1])


def test_a_stream_ping_carries_a_cluster_id_unless_that_is_all_zeros():
    assert received(StreamPing(1, "b", "a", b"ours")).cluster == b"ours"
    unnamed = PLAIN.encode_frame(StreamPing(1, "b", "a", bytes(4)))
    assert unnamed == PLAIN.encode_frame(StreamPing(1, "b", "a"))


def test_a_cluster_id_does_not_make_the_longest_name_invalid():
    name = "a" * NAME_BYTES_MAX
    assert received(StreamPing(1, "b", name, b"ours")) == StreamPing(1, "b", name)


@pytest.mark.parametrize("detail", [{"evidence": 1}, {"age": 1}, {"others": (("c", 0),)}])
def test_a_suspicion_keeps_its_only_detail(detail):
    suspect = Suspect(1, "b", "a", **detail)
    assert PLAIN.unpack_untrusted(packet_of(PLAIN, suspect)) == [suspect]


@pytest.mark.parametrize(
    ("valid", "invalid"), [(1, 0), (LAZY_PUSH_BYTES_MAX, LAZY_PUSH_BYTES_MAX + 1)]
)
def test_an_announcement_of_an_impossible_size_is_rejected(valid, invalid):
    announce = Announce("a", 1, 1, valid)
    assert PLAIN.unpack_untrusted(packet_of(PLAIN, announce)) == [announce]
    with pytest.raises(DecodeError, match="field"):
        PLAIN.unpack_untrusted(packet_of(PLAIN, Announce("a", 1, 1, invalid)))


def test_a_cluster_id_of_another_form_leaves_its_packet_valid():
    packet = PLAIN.pack([PLAIN.encode(Nack(1)), cbor2.dumps([Belongs.code, b"ours", 1])])
    assert PLAIN.unpack_untrusted(packet) == [Nack(1), Unknown(Belongs.code)]
