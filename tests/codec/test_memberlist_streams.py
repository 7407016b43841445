"""Incremental decoding of memberlist streams: tables and messages, compressed as in Go."""

from __future__ import annotations

import random
import tracemalloc
from itertools import chain

import pytest

from tests.codec.lzw import compress, compressed
from trio_gossip._model.addresses import Address
from trio_gossip.codec import DecodeError
from trio_gossip.codec._memberlist import MemberlistCodec, streams
from trio_gossip.codec._memberlist.lzw import Expander, expand
from trio_gossip.codec._memberlist.serf import SerfCodec
from trio_gossip.codec._memberlist.streams import SLICE_BYTES, VALUE_BYTES_MAX
from trio_gossip.codec.messages import (
    MessageChunk,
    MessageOpen,
    Record,
    SyncEnd,
    SyncMembers,
    SyncOpen,
)

HERE = Address("127.0.0.1", 7946)
VERSIONS = bytes((1, 5, 2, 0, 0, 0))
CODEC = MemberlistCodec("me", 375)


def table(count, state=b""):
    records = [Record(f"m{number}", HERE, b"role", VERSIONS, 5, 0) for number in range(count)]
    opening = SyncOpen("", HERE, joining=True, count=count, state_size=len(state))
    frames = [opening, SyncMembers(records), SyncEnd(count, state=state)]
    return records, b"".join(map(CODEC.encode_frame, frames))


def read_all(data, size, codec=CODEC):
    """Decode ``data`` in chunks of ``size``; return the frames and the most in one turn."""
    reader = codec.stream_decoder(accepted=True)
    found, most = [], 0
    for at in range(0, len(data), size):
        frames = reader.feed_untrusted(data[at : at + size])
        found += frames
        while reader.is_behind:
            found += (frames := reader.feed_untrusted(b""))
            most = max(most, sum(len(f.records) for f in frames if isinstance(f, SyncMembers)))
    return found, most


@pytest.mark.parametrize(
    ("plain", "packed"),
    [
        ("", "000302"),
        ("61" * 10, "00c3081c483020"),
        (b"TOBEORNOTTOBEORTOBEORNOT".hex(), "00a93c1152e48914274fa80824687061c183090302"),
    ],
)
def test_lzw_matches_the_go_implementation(plain, packed):
    assert compress(bytes.fromhex(plain)).hex() == packed
    assert expand(bytes.fromhex(packed), 100).hex() == plain


@pytest.mark.long
@pytest.mark.parametrize("letters", [1, 2, 5, 256])
def test_lzw_round_trips_when_fed_and_read_in_chunks(letters):
    rng = random.Random(letters)
    plain = bytes(rng.randrange(letters) for _ in range(30_000))
    packed = compress(plain)
    expander, found = Expander(), b""
    at = 0
    while not expander.has_ended:
        if chunk := expander.read(rng.randint(1, 500)):
            found += chunk
        else:
            expander.feed(packed[at : at + 97])
            at += 97
    assert found == plain


@pytest.mark.long
@pytest.mark.parametrize("size", [1, 1000, 10**6])
def test_a_compressed_table_is_decoded_incrementally(size):
    records, data = table(3000)
    found, most = read_all(compressed(data), size)
    tables = [each.records for each in found if isinstance(each, SyncMembers)]
    assert list(chain.from_iterable(tables)) == records
    assert found[-1].count == 3000
    assert most < 500  # the work per turn is bounded, however much data has arrived


@pytest.mark.long
def test_a_highly_compressed_message_is_decoded_in_bounded_memory():
    """A message of only zeros is valid, and decoding it must not need memory for its length."""
    size = 1_000_000
    data = compressed(CODEC.encode_frame(MessageOpen("", "me", size)) + bytes(size))
    assert len(data) < 2500
    reader = CODEC.stream_decoder(accepted=True)
    tracemalloc.start()
    try:
        frames = reader.feed_untrusted(data)
        received = 0
        while reader.is_behind:
            frames = reader.feed_untrusted(b"")
            received += sum(len(frame.data) for frame in frames if isinstance(frame, MessageChunk))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size - 2 * SLICE_BYTES < received <= size
    assert peak < size * 3 // 4


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (compressed(compressed(b"\x0b\x80")), "unknown_frame"),
        (b"\x09\x82\xa4Algo\x01\xa3Buf\xa1a", "compression"),
        (b"\x09\x81\xa4Algo\x00", "compression"),
        (b"\x09\x82\xa4Algo\x00\xa3Buf\x07", "compression"),
        (compressed(table(2)[1])[:-1] + b"\0", "compression"),  # the end code is missing
        (b"\x06\x83\xa4Join\xc2\xa5Nodes\xd2\x7f\xff\xff\xff\xacUserStateLen\x00", "field"),
        (b"\x06\x81\xa5Nodes\xd0\xff", "field"),
        (b"\x06" + b"\x91" * 50_000, "msgpack"),
        (b"\x06" + b"\x81\xa1a" * 50_000, "msgpack"),
        (b"\x06\x81\xa1a\xdb\x7f\xff\xff\xff" + bytes(3 * VALUE_BYTES_MAX), "msgpack"),
        (b"\x07\x80", "unknown_frame"),
        (b"\x0a\0\0\0\x40" + bytes(64), "sealed"),
        (b"\xf4\x04prod\x06", "sealed"),
    ],
)
def test_a_malformed_stream_is_rejected_with_a_reason(data, reason):
    with pytest.raises(DecodeError) as error:
        read_all(data, 16_384)
    assert error.value.reason == reason


@pytest.mark.long
def test_a_compressed_stream_over_the_expansion_limit_is_rejected(monkeypatch):
    monkeypatch.setattr(streams, "EXPANDED_MAX", 10 * SLICE_BYTES)
    opening = CODEC.encode_frame(MessageOpen("", "me", 2**32 - 1))
    with pytest.raises(DecodeError, match="compression"):
        read_all(compressed(opening + bytes(11 * SLICE_BYTES)), 16_384)


@pytest.mark.long
@pytest.mark.parametrize("size", [100, 10**6])
def test_unwanted_state_is_read_to_its_end_without_being_expanded(monkeypatch, size):
    monkeypatch.setattr(streams, "EXPANDED_MAX", 2 * SLICE_BYTES)
    records, data = table(3, random.Random(1).randbytes(4 * SLICE_BYTES))
    packed = compressed(data)
    found, _ = read_all(packed, size)
    assert found[1:] == [SyncMembers(records), SyncEnd(3)]
    assert read_all(packed[:-1], size)[0] == found[:-1]


@pytest.mark.long
@pytest.mark.parametrize("pack", [bytes, compressed])
def test_only_serf_keeps_the_state_after_a_table(pack):
    state = b"state" * SLICE_BYTES
    data = pack(table(3, state)[1])
    assert read_all(data, 1000, SerfCodec("me", 375))[0][-1].state == state
    assert read_all(data, 1000)[0][-1].state == b""
