"""The stream decoder accepts any chunking, bounds its buffer, and stays failed after an error."""

import pytest

from tests.codec import vectors
from tests.codec.outcomes import stream_outcome
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native.frames import FRAME_BYTES_MAX, FrameDecoder, frame_header
from trio_gossip.codec.messages import MessageChunk

codec = NativeCodec()

FRAMES = [frame for frame, _ in vectors.FRAMES]
STREAM = bytes.fromhex("".join(code for _, code in vectors.FRAMES))


@pytest.mark.long
def test_all_frames_decode_from_chunks_of_any_size():
    for size in range(1, len(STREAM) + 1):
        decoder = FrameDecoder()
        found = []
        for at in range(0, len(STREAM), size):
            found += decoder.feed_untrusted(STREAM[at : at + size])
        assert found == FRAMES
        assert decoder.buffered == 0


def test_a_partial_frame_is_buffered_until_it_is_complete():
    first = codec.encode_frame(FRAMES[0])
    for length in range(len(first)):
        decoder = FrameDecoder()
        assert decoder.feed_untrusted(first[:length]) == []
        assert decoder.buffered == length
        assert decoder.feed_untrusted(first[length:]) == [FRAMES[0]]
        assert decoder.buffered == 0


@pytest.mark.parametrize("length", [0, FRAME_BYTES_MAX + 1, 2**24, 2**31 - 1, 2**31, 2**32 - 1])
def test_a_frame_of_an_impossible_length_is_refused_at_its_header(length):
    header = length.to_bytes(4, "big")
    for rest in (b"", b"\x83", b"\x80" * 1000):
        decoder = FrameDecoder()
        assert decoder.feed_untrusted(header[:3]) == []
        with pytest.raises(DecodeError, match="frame_length"):
            decoder.feed_untrusted(header[3:] + rest)
        assert decoder.buffered == 0


def test_a_frame_of_maximum_length_is_accepted():
    frame = MessageChunk(b"c" * (FRAME_BYTES_MAX - 8))
    encoded = codec.encode_frame(frame)
    assert encoded[:4] == FRAME_BYTES_MAX.to_bytes(4, "big")
    assert codec.chunk_bytes <= len(frame.data), "a chunk of a reliable message must fit a frame"
    decoder = FrameDecoder()
    assert decoder.feed_untrusted(encoded[:-1]) == []
    assert decoder.buffered == len(encoded) - 1
    assert decoder.feed_untrusted(encoded[-1:]) == [frame]


def test_the_decoder_never_holds_more_than_one_frame():
    data = codec.encode_frame(MessageChunk(b"c" * 60_000)) * 3
    decoder = FrameDecoder()
    count = 0
    for start in range(0, len(data), 4096):
        count += len(decoder.feed_untrusted(data[start : start + 4096]))
        assert decoder.buffered < 60_000 + 20
    assert count == 3


@pytest.mark.parametrize(
    "bad",
    [frame_header(0), frame_header(1) + b"\xff", frame_header(2) + b"\x80\x80"],
    ids=bytes.hex,
)
def test_the_decoder_rejects_all_input_after_an_error(bad):
    decoder = FrameDecoder()
    decoder.feed_untrusted(STREAM)
    with pytest.raises(DecodeError):
        decoder.feed_untrusted(bad)
    for data in (b"", STREAM, bad):
        with pytest.raises(DecodeError, match="dead"):
            decoder.feed_untrusted(data)
        assert decoder.buffered == 0


def test_a_length_header_that_does_not_match_the_body_is_rejected():
    body = codec.encode_frame(FRAMES[0])[4:]
    longer = frame_header(len(body) + 1) + body
    assert stream_outcome(longer) == "partial"
    assert stream_outcome(longer + b"\x00") == "trailing"
    assert stream_outcome(frame_header(len(body) - 1) + body) == "cbor"
