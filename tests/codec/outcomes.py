"""Helpers that summarise a decoding result in one word, and fail on forbidden behaviour."""

from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native.frames import FrameDecoder, frame_header

PACKET_REASONS = {"oversized", "cbor", "trailing", "sealed", "shape", "version", "field"}
FRAME_REASONS = PACKET_REASONS - {"oversized"} | {"frame_length", "unknown_frame", "dead"}


def packet_outcome(data):
    """Return ``"ok"`` or the reason for rejecting a packet. Other exceptions fail the test."""
    try:
        messages = NativeCodec().unpack_untrusted(data)
    except DecodeError as error:
        return known(error, PACKET_REASONS)
    assert messages
    return "ok"


def frame_outcome(body):
    """Return ``"ok"`` or the reason for rejecting the body of one frame."""
    return stream_outcome(frame_header(len(body)) + body)


def stream_outcome(data):
    """Return ``"ok"``, the reason for rejecting stream bytes, or ``"partial"`` if incomplete."""
    decoder = FrameDecoder()
    try:
        frames = decoder.feed_untrusted(data)
    except DecodeError as error:
        return known(error, FRAME_REASONS, held=decoder.buffered)
    return "ok" if frames and not decoder.buffered else "partial"


def known(error, reasons, held=0):
    assert str(error) == error.reason
    assert error.reason in reasons
    assert not held, "the decoder must discard its buffer after an error"
    return error.reason
