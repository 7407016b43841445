"""Edge cases of native packets and frames: cluster ids, hosts, and counts of messages."""

import pytest

from trio_gossip._model.addresses import Address
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native import fields
from trio_gossip.codec._native.frames import FRAMES_PER_FEED_MAX, FrameDecoder
from trio_gossip.codec._native.version import WIRE_VERSION
from trio_gossip.codec.messages import Belongs, Nack, StreamAck, Withdraw

PLAIN = NativeCodec()
NAMED = NativeCodec("ours")


def packet_of(codec, *messages):
    return codec.pack([codec.encode(message) for message in messages])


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
