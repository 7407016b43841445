"""The frames and chunks of the control protocol, at their boundaries."""

import math

import pytest
from trio.testing import MemoryReceiveStream

from tests.sizes import around, cuts_near, patterned
from trio_gossip._control.server import _read_request
from trio_gossip._control.wire import (
    _LENGTH_BYTES,
    _REQUEST_CHUNK_BYTES,
    _RESPONSE_CHUNK_BYTES,
    FRAME_BYTES_MAX,
    LONG_ARGUMENT_BYTES_MAX,
    VERSION,
    ControlWireError,
    Frames,
    pack,
    pack_request,
    send_chunked,
)


async def as_read_by_the_server(argument):
    stream = MemoryReceiveStream()
    stream.put_data(pack_request("publish", "topic", argument))
    stream.put_eof()
    return await _read_request(Frames(), stream)


async def test_an_argument_arrives_whole_up_to_its_limit():
    sizes = around(1, _REQUEST_CHUNK_BYTES, 2 * _REQUEST_CHUNK_BYTES)
    for size in (*sizes, LONG_ARGUMENT_BYTES_MAX):
        argument = patterned(size)
        assert await as_read_by_the_server(argument) == [VERSION, "publish", "topic", argument]
    with pytest.raises(ControlWireError, match="an argument of more than"):
        await as_read_by_the_server(bytes(LONG_ARGUMENT_BYTES_MAX + 1))


async def test_a_value_is_sent_whole_in_the_fewest_rows_and_only_the_last_says_so():
    rows = []

    async def send_row(row):
        rows.append(row)

    for size in around(1, _RESPONSE_CHUNK_BYTES, 2 * _RESPONSE_CHUNK_BYTES):
        await send_chunked(send_row, patterned(size))
        chunks, flags = zip(*rows, strict=True)
        assert b"".join(chunks) == patterned(size)
        assert flags == (False,) * (math.ceil(size / _RESPONSE_CHUNK_BYTES) - 1) + (True,)
        rows.clear()


def test_the_longest_frame_is_delivered_with_its_last_byte_and_a_longer_one_refused():
    overhead = len(pack(bytes(FRAME_BYTES_MAX))) - FRAME_BYTES_MAX - _LENGTH_BYTES
    value = patterned(FRAME_BYTES_MAX - overhead)
    data = pack(value)
    frames = Frames()
    for start, rest in cuts_near(data, _LENGTH_BYTES, len(data)):
        frames.feed_untrusted(start)
        assert frames.next_untrusted() is None
        frames.feed_untrusted(rest)
        assert frames.next_untrusted() == [VERSION, value]
    frames.feed_untrusted(pack(value + b"x")[:_LENGTH_BYTES])
    with pytest.raises(ControlWireError, match="the limit is"):
        frames.next_untrusted()
