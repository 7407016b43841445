"""A peer's state at the size of the chunks in which it is decoded."""

import pytest

from tests.sizes import around
from trio_gossip.codec import DecodeError
from trio_gossip.services._serf.state import CHUNK_BYTES, ClockTime, read_state_untrusted
from trio_gossip.services._serf.wire import STATE


def state_of(size):
    """Return a state in which an unknown field precedes a clock, whose time is the last byte."""
    start = bytes([STATE]) + b"\x82\xa1x\xc6"
    clock = b"\xa5LTime\x07"
    filler = size - len(start) - 4 - len(clock)
    return start + filler.to_bytes(4) + bytes(filler) + clock


def test_a_state_is_read_to_its_last_byte():
    for size in around(1 + CHUNK_BYTES, 1 + 2 * CHUNK_BYTES):  # the type precedes the first chunk
        data = state_of(size)
        assert list(read_state_untrusted(data)) == [ClockTime("LTime", 7)]
        with pytest.raises(DecodeError, match="size"):
            list(read_state_untrusted(data[:-1]))
