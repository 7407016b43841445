"""The heads of chunks are those of the general codec, and nothing else is taken for one."""

import pytest

from trio_gossip.codec import NativeCodec
from trio_gossip.codec._native.chunks import read_chunk_head, write_chunk_head
from trio_gossip.codec._native.frames import SERVICE_BYTES_MAX
from trio_gossip.codec.messages import Answer, Piece

EDGES = [0, 23, 24, 255, 256, 65_535, 65_536]


def body_of(frame):
    return NativeCodec().encode_frame(frame)[4:]


@pytest.mark.parametrize("number", [*EDGES, 2**32 - 1, 2**32, 2**64 - 1])
def test_a_head_and_its_data_are_the_bytes_of_the_general_codec(number):
    for size in EDGES:
        data = bytes(size)
        assert write_chunk_head(number, size) + data == NativeCodec().encode_frame(
            Piece(number, data)
        )


@pytest.mark.parametrize("number", [24, 256, 65_536, 2**64 - 1])
@pytest.mark.parametrize("size", [24, 256, 65_536, SERVICE_BYTES_MAX])
def test_a_head_tells_the_call_and_where_the_data_is(number, size):
    body = body_of(Piece(number, bytes(size)))
    assert read_chunk_head(body, len(body)) == (number, size, len(body) - size)


def test_anything_but_a_valid_chunk_is_left_to_the_general_codec():
    valid = body_of(Piece(300, bytes(300)))
    assert read_chunk_head(valid[:5], len(valid)) is None
    assert read_chunk_head(valid, len(valid) + 1) is None
    assert read_chunk_head(valid, len(valid) - 1) is None
    for body in (
        body_of(Piece(300, bytes(SERVICE_BYTES_MAX + 1))),
        body_of(Answer(300, 0, bytes(300))),
        valid[:3] + b"\x23" + valid[4:],
        body_of(Piece(-300, bytes(300))),
        body_of(Piece(300, "x" * 300)),
    ):
        assert read_chunk_head(body, len(body)) is None
