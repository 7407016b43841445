"""memberlist's streams, compounds and compressed data, at the sizes in which they are read."""

import pytest

from tests.codec.lzw import compress
from tests.sizes import around, patterned
from trio_gossip.codec import DecodeError
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec._memberlist.codec import COMPOUND, USER
from trio_gossip.codec._memberlist.lzw import INLINE_ENTRY_BYTES, expand
from trio_gossip.codec._memberlist.streams import SLICE_BYTES, VALUE_BYTES_MAX
from trio_gossip.codec.messages import MessageOpen

CODEC = MemberlistCodec("me", 375)


def test_a_message_arrives_whole_from_one_read_and_without_what_follows_it():
    head_size = len(CODEC.encode_frame(MessageOpen("", "me", VALUE_BYTES_MAX)))
    full_reads = [size - head_size for size in (VALUE_BYTES_MAX, 2 * VALUE_BYTES_MAX)]
    for size in around(1, SLICE_BYTES, 2 * SLICE_BYTES, *full_reads):
        opening = MessageOpen("", "me", size)
        payload = patterned(size)
        for surplus in (b"", b"x"):
            reader = CODEC.stream_decoder(accepted=True)
            first, *chunks = reader.feed_untrusted(CODEC.encode_frame(opening) + payload + surplus)
            assert first == opening
            assert b"".join(chunk.data for chunk in chunks) == payload


def test_a_compound_that_is_cut_short_yields_exactly_its_complete_parts():
    payloads = [b"one", patterned(255)]
    parts = [bytes([USER]) + payload for payload in payloads]
    head = bytes([COMPOUND, len(parts)]) + b"".join(len(part).to_bytes(2) for part in parts)
    packet = head + b"".join(parts)
    with pytest.raises(DecodeError, match="shape"):
        CODEC.unpack_untrusted(head[:-1])
    ends = [len(head) + len(parts[0]), len(packet)]
    for size in (len(head), *around(*ends)):
        complete = sum(end <= size for end in ends)
        messages = CODEC.unpack_untrusted(packet[:size])
        assert [message.payload for message in messages] == payloads[:complete]


def test_data_expands_whole_up_to_its_limit_whatever_the_length_of_its_entries():
    for longest in around(INLINE_ENTRY_BYTES):
        data = b"a" * sum(range(longest + 1))  # each code stands for one byte more than the last
        packed = compress(data)
        assert expand(packed, len(data)) == data
        with pytest.raises(DecodeError, match="compression"):
            expand(packed, len(data) - 1)
