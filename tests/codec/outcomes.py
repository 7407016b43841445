"""What the codec makes of bytes, in a word; everything that it must not do fails the test."""

from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native.frames import FrameDecoder, frame_header

PACKET_REASONS = {"oversized", "cbor", "trailing", "sealed", "shape", "version", "field"}
FRAME_REASONS = PACKET_REASONS - {"oversized"} | {"frame_length", "unknown_frame", "dead"}


def packet_outcome(data):
    """``"ok"`` or the reason; every other exception passes through and fails the test."""
    try:
        messages = NativeCodec().unpack_untrusted(data)
    except DecodeError as error:
        return known(error, PACKET_REASONS)
    assert messages
    return "ok"


def frame_outcome(body):
    """The same for the body of one frame."""
    return stream_outcome(frame_header(len(body)) + body)


def stream_outcome(data):
    """The same for the bytes of a stream; ``"partial"`` when more are wanted."""
    decoder = FrameDecoder()
    try:
        frames = decoder.feed_untrusted(data)
    except DecodeError as error:
        return known(error, FRAME_REASONS, held=decoder.buffered)
    return "ok" if frames and not decoder.buffered else "partial"


def known(error, reasons, held=0):
    assert str(error) == error.reason
    assert error.reason in reasons
    assert not held, "after an error nothing of the stream is kept"
    return error.reason
