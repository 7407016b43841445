"""The fast path for RPC frames agrees with the general codec."""

import random

import pytest

from trio_gossip.codec import NativeCodec
from trio_gossip.codec._native.frame_coders import decode_frame
from trio_gossip.codec._native.rpc_frames import read_call, write_call
from trio_gossip.codec.messages import Answer, Ask


@pytest.mark.parametrize("size", [0, 23, 24, 255, 256, 65_535])
@pytest.mark.parametrize("number", [1 << 16, (1 << 32) - 1])
def test_the_fast_path_matches_the_general_codec_for_ordinary_frames(number, size):
    payload = random.Random(size).randbytes(size)
    for frame in (
        Ask(number, "e", payload),
        Ask(number, "e" * 23, payload),
        Answer(number, 1, payload),
    ):
        data = NativeCodec().encode_frame(frame)
        assert write_call(frame) == data
        assert read_call(data[4:]) == frame


@pytest.mark.parametrize(
    "frame",
    [
        Ask(65_535, "echo", b""),
        Ask(1 << 56, "echo", b""),
        Ask(1 << 16, "e" * 24, b""),
        Ask(1 << 16, "echo", b"", 70_000),
        Answer(1 << 16, 24, b""),
        Answer(1 << 16, 0, bytes(65_536)),
    ],
)
def test_other_frames_are_left_to_the_general_codec(frame):
    assert write_call(frame) is None
    assert read_call(NativeCodec().encode_frame(frame)[4:]) is None


@pytest.mark.long
def test_a_damaged_frame_is_declined_or_read_as_the_general_codec_reads_it():
    read = 0
    for frame in (Ask(1 << 20, "echo", b"x" * 30), Ask(1 << 20, "e", b""), Answer(1 << 20, 0, b"")):
        data = NativeCodec().encode_frame(frame)[4:]
        for at in range(len(data)):
            assert read_call(data[:at]) is None
            for byte in range(256):
                damaged = data[:at] + bytes([byte]) + data[at + 1 :]
                if (found := read_call(damaged)) is not None:
                    assert found == decode_frame(damaged)
                    read += 1
    assert read > 1000
