"""The layers around a memberlist message: compounds and compression."""

import random
import tracemalloc

import pytest

from tests.codec.lzw import CLEAR, END, compress, compressed, pack
from trio_gossip.codec import DecodeError
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec._memberlist.codec import COMPOUND, PACKED_BYTES_MAX, USER
from trio_gossip.codec._memberlist.lzw import Expander, expand
from trio_gossip.codec.messages import Nack, StreamAck, Unknown, UserMessage

CODEC = MemberlistCodec("me", 300)
NACK = CODEC.encode(Nack(7))
STREAM_ACK = CODEC.encode_frame(StreamAck(7))


def envelope(body, *, algorithm=0):
    """Wrap compressed bytes, and name their algorithm."""
    head = b"\x09\x82\xa4Algo" + bytes((algorithm,))
    return head + b"\xa3Buf\xdb" + len(body).to_bytes(4) + body


def read_stream(data):
    reader = CODEC.stream_decoder(accepted=False)
    frames = reader.feed_untrusted(data)
    while reader.is_behind:
        frames += reader.feed_untrusted(b"")
    return frames


# -- compounds -------------------------------------------------------------------------


def test_a_direct_message_is_not_relayed_as_a_broadcast():
    packet = CODEC.pack([CODEC.encode(UserMessage("me", b"for you"))])
    [message] = CODEC.unpack_untrusted(packet)
    assert (message.payload, message.may_be_broadcast) == (b"for you", False)


def test_a_broadcast_whose_payload_resembles_a_direct_message_arrives_whole():
    payload = bytes((1, 0, 2, USER, 0))
    [message] = CODEC.unpack_untrusted(bytes((USER,)) + payload)
    assert (message.payload, message.may_be_broadcast) == (payload, True)


def test_an_empty_part_before_a_stray_type_byte_delivers_no_message():
    assert CODEC.unpack_untrusted(bytes((COMPOUND, 1, 0, 0, USER))) == []


def test_an_empty_part_does_not_cost_the_other_parts():
    assert CODEC.unpack_untrusted(CODEC.pack([b"", NACK])) == [Unknown(COMPOUND), Nack(7)]


# -- compressed packets and streams ----------------------------------------------------


def test_a_stream_that_is_compressed_twice_is_refused_although_its_message_is_valid():
    assert read_stream(compressed(STREAM_ACK)) == [StreamAck(7)]
    with pytest.raises(DecodeError):
        read_stream(compressed(compressed(STREAM_ACK)))


@pytest.mark.parametrize(
    ("read", "message"),
    [(CODEC.unpack_untrusted, NACK), (read_stream, STREAM_ACK)],
    ids=["packet", "stream"],
)
def test_data_in_an_unknown_algorithm_is_not_read_as_lzw(read, message):
    assert read(envelope(compress(message)))
    with pytest.raises(DecodeError, match="compression"):
        read(envelope(compress(message), algorithm=1))


def test_an_unknown_field_in_the_envelope_of_a_stream_is_ignored():
    with_level = b"\x09\x83\xa5Level\x06" + compressed(STREAM_ACK)[2:]
    assert read_stream(with_level) == [StreamAck(7)]


def test_a_packet_with_too_much_compressed_data_is_dropped():
    largest = compress(NACK).ljust(PACKED_BYTES_MAX, b"\0")
    assert CODEC.unpack_untrusted(envelope(largest)) == [Nack(7)]
    with pytest.raises(DecodeError, match="compression"):
        CODEC.unpack_untrusted(envelope(largest + b"\0"))


def test_a_first_code_that_repeats_the_previous_entry_is_rejected():
    first_free_code = 258
    end_code = 257
    with pytest.raises(DecodeError, match="compression"):
        expand((first_free_code | end_code << 9).to_bytes(3, "little"), 100)


@pytest.mark.long
def test_data_without_clear_codes_does_not_grow_a_full_code_table():
    expander = Expander()
    expander.feed(bytes(6000))  # enough codes to fill the table
    assert expander.read(6000)
    literals = bytes(1000)
    expander.feed(literals)
    tracemalloc.start()
    try:
        assert expander.read(len(literals))
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held < 10 * len(literals)


def widths(codes):
    """Pair each code after a clear code with the width at which a decoder reads it."""
    return [(code, min((257 + at).bit_length(), 12)) for at, code in enumerate(codes)]


def test_a_full_code_table_serves_its_last_entry_until_a_clear_code():
    literals = random.Random(1).randbytes(4200)
    last_entry = literals[4095 - 258 :][:2]
    packed = pack(widths([*literals, 4095, CLEAR]) + widths([*b"ab", 258, END]))
    assert expand(packed, 5000) == literals + last_entry + b"abab"


@pytest.mark.parametrize("count", [0, 1, 254, 255, 256, 766, 767, 768, 1790, 1791, 1792])
def test_a_clear_code_may_come_at_any_width(count):
    literals = random.Random(count).randbytes(count)
    packed = pack(widths([*literals, CLEAR]) + widths([*b"ab", 258, END]))
    assert expand(packed, 5000) == literals + b"abab"


def test_a_code_beyond_the_next_entry_is_rejected():
    assert expand(pack(widths([*b"ab", 259, END])), 100) == b"abbb"
    with pytest.raises(DecodeError, match="compression"):
        expand(pack(widths([*b"ab", 260, END])), 100)


def test_long_entries_are_rebuilt_from_several_tails():
    plain = b"\xffab" * 25_000  # entries grow beyond 200 bytes, and each is used much later
    assert expand(compress(plain), len(plain)) == plain
