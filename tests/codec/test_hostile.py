"""Hostile input to the native codec.

The input is truncated, longer than declared, altered, or uses dangerous features of CBOR.
``tests/fuzz`` covers arbitrary bytes.
"""

import math
import sys
import tracemalloc

import pytest
from cbor2 import dumps, loads
from hypothesis import example, given
from hypothesis import strategies as st

from tests.codec import vectors
from tests.codec.outcomes import (
    PACKET_REASONS,
    frame_outcome,
    known,
    packet_outcome,
    stream_outcome,
)
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native.cbor import load_arrays_untrusted, load_short_array
from trio_gossip.codec._native.codec import PACKET_BYTES_MAX
from trio_gossip.codec._native.fast_path import read_probe, read_updates, write_ack, write_ping
from trio_gossip.codec._native.frames import FRAME_BYTES_MAX
from trio_gossip.codec._native.trial import Trial, trial_untrusted
from trio_gossip.codec.messages import Ack, Nack, Ping, ServiceNews, UserMessage

codec = NativeCodec()

PACKETS = [bytes.fromhex(code) for _, code in vectors.MESSAGES]
STREAMS = [bytes.fromhex(code) for _, code in vectors.FRAMES]


@pytest.mark.long
@pytest.mark.parametrize("packet", PACKETS, ids=bytes.hex)
def test_no_single_byte_change_in_a_packet_crashes_the_decoder(packet):
    for at in range(len(packet)):
        for byte in range(256):
            packet_outcome(packet[:at] + bytes((byte,)) + packet[at + 1 :])


@pytest.mark.long
@pytest.mark.parametrize("stream", STREAMS, ids=bytes.hex)
def test_no_single_byte_change_in_a_frame_crashes_the_decoder(stream):
    for at in range(len(stream)):
        for byte in range(256):
            stream_outcome(stream[:at] + bytes((byte,)) + stream[at + 1 :])


@pytest.mark.long
def test_a_single_byte_change_in_a_trial_is_rejected_or_changes_its_value():
    good = trial_untrusted(vectors.TRIAL)
    for at in range(len(vectors.TRIAL)):
        for byte in range(256):
            payload = vectors.TRIAL[:at] + bytes((byte,)) + vectors.TRIAL[at + 1 :]
            try:
                found = trial_untrusted(payload)
            except DecodeError as error:
                known(error, PACKET_REASONS)
            else:
                assert type(found) is Trial
                assert (found == good) is (payload == vectors.TRIAL)


@pytest.mark.parametrize("packet", PACKETS, ids=bytes.hex)
def test_a_packet_cut_off_anywhere_is_refused(packet):
    for length in range(len(packet)):
        assert packet_outcome(packet[:length]) == "cbor"
    assert packet_outcome(packet) == "ok", "a rejected packet must not affect the next one"


@pytest.mark.parametrize("packet", PACKETS, ids=bytes.hex)
def test_bytes_after_the_packet_are_refused(packet):
    for extra in (b"\x00", b"\xf6", b"\xff", packet):
        assert packet_outcome(packet + extra) == "trailing"


@pytest.mark.parametrize("stream", STREAMS, ids=bytes.hex)
def test_bytes_after_the_item_of_a_frame_are_refused(stream):
    assert frame_outcome(stream[4:]) == "ok"
    assert frame_outcome(stream[4:] + b"\x00") == "trailing"
    assert frame_outcome(stream[4:-1]) == "cbor"


def test_a_packet_longer_than_any_datagram_is_refused_unread():
    packet = codec.pack([codec.encode(UserMessage("a", b"x" * (PACKET_BYTES_MAX - 9)))])
    assert len(packet) == PACKET_BYTES_MAX
    assert packet_outcome(packet) == "ok"
    assert packet_outcome(packet + b"\x00") == "oversized"


# -- dangerous features of CBOR --------------------------------------------------------------------

PING = PACKETS[0]
FIELD_AT = 4  # offset of the sequence number in PING
UNKNOWN = b"\x82\x01\x82\x18\xc8"  # a message with code 200, which field validation never sees


def head(major, argument, *, width=None):
    """Return a CBOR head: major type 0 to 7 and its argument, in ``width`` bytes if given."""
    if width is None and argument < 24:
        return bytes((major << 5 | argument,))
    width = width or next(size for size in (1, 2, 4, 8) if argument < 256**size)
    return bytes((major << 5 | {1: 24, 2: 25, 4: 26, 8: 27}[width],)) + argument.to_bytes(width)


def unhex(texts):
    return [bytes.fromhex(text) for text in texts.split()]


def everywhere(item):
    """Return packets with ``item`` as the whole packet, the version, a message or a field."""
    return [
        item,
        b"\x82" + item + PING[2:],
        b"\x82\x01" + item,
        PING[:FIELD_AT] + item + PING[FIELD_AT + 1 :],
        PING[:-1] + item,
    ]


def refused_everywhere(item):
    return all(packet_outcome(data) != "ok" for data in everywhere(item)) and all(
        frame_outcome(data) != "ok"
        for data in (item, b"\x83" + item + b"\x15\x01", b"\x83\x01\x15" + item)
    )


def test_valid_values_are_accepted_at_the_injection_points():
    assert [packet_outcome(data) for data in everywhere(b"\x01")][-2] == "ok"
    assert packet_outcome(everywhere(b"\xf6")[-1]) == "ok"
    assert frame_outcome(b"\x83\x01\x15\x01") == "ok"


# For some tags cbor2 decodes the content before it calls our hook, and for others after.
TAGS = (*range(6), 25, 28, 29, 30, 35, 36, 37, 52, 54, 100, 256, 258, 260, 261, 1004, 43000, 55799)
FLOATS = (0.0, 1.0, -0.0, 1.5, math.nan, math.inf, -math.inf, 1e300)
SIMPLE = [number for number in range(256) if number not in (20, 21, 22)]
DANGEROUS_ITEMS = {
    "indefinite lengths": unhex("9fff 9f01ff 5fff 5f4161ff 7fff 7f6161ff bfff bf0000ff"),
    "stray breaks": unhex("ff 1f 3f df00"),
    "reserved heads": [bytes((m << 5 | i,)) + bytes(16) for m in range(8) for i in (28, 29, 30)],
    "maps": unhex("a0 a10000 a1616100 a200000001 a18000 a1a000 a1f97e0000"),
    "floats, even whole ones": [dumps(f, canonical=c) for f in FLOATS for c in (False, True)],
    "simple values": [head(7, n) if n < 24 else bytes((0xF8, n)) for n in SIMPLE],
    # In Python True == 1, so a careless check would accept true as version 1 or sequence 1.
    "true and false for numbers": unhex("f4 f5"),
    "big numbers": [
        tag + head(2, size) + b"\xff" * size
        for tag in (b"\xc2", b"\xc3")
        for size in (0, 1, 8, 9, 1000, 60_000)
    ],
    "text that is not UTF-8": unhex("61ff 62c080 62e282 63eda080 64f4908080 61c3"),
    "tags": [
        head(6, tag) + content
        for tag in (*TAGS, 55800, 2**32, 2**64 - 1)
        for content in unhex("4161 6161 80 8100 820000 a0")
    ],
}


@pytest.mark.parametrize("items", DANGEROUS_ITEMS.values(), ids=DANGEROUS_ITEMS)
def test_dangerous_cbor_items_are_rejected_in_every_position(items):
    assert [item.hex() for item in items if not refused_everywhere(item)] == []


@pytest.mark.long
def test_every_tag_from_0_to_70000_is_rejected():
    for tag in range(70_001):
        field = head(6, tag) + b"\x01"
        assert packet_outcome(PING[:FIELD_AT] + field + PING[FIELD_AT + 1 :]) == "cbor"


MEANINGFUL = {
    0: "2013-03-21T20:04:00Z",
    1: 1,
    2: b"\xff",
    3: b"\xff",
    4: [1, 2],
    5: [1, 2],
    28: 1,
    30: [1, 2],
    35: "a",
    36: "Content-Type: text/plain\n\nhi",
    37: b"u" * 16,
    52: b"\x0a\x00\x00\x01",
    54: b"\x0a" * 16,
    100: 1,
    256: ["a"],
    258: [1],
    260: b"\x0a\x00\x00\x01",
    261: {b"\x0a\x00\x00\x00": 8},
    1004: "2013-10-09",
    43000: [1.0, 2.0],
    55799: 1,
    60000: 1,
}
"""For each tag, content that cbor2 on its own would accept."""


def test_a_tag_is_rejected_in_every_other_position():
    for tag in (*range(25), *MEANINGFUL, 70_000):
        field = head(6, tag) + b"\x01"
        assert packet_outcome(field) != "ok"
        assert packet_outcome(b"\x82\x01" + head(6, tag) + PING[2:]) != "ok"
        assert frame_outcome(b"\x83\x01\x15" + field) == "cbor"


def test_cbor_restrictions_also_apply_inside_unknown_messages():
    assert packet_outcome(UNKNOWN + b"\x00") == "ok"
    tagged = [head(6, tag) + dumps(content) for tag, content in MEANINGFUL.items()]
    assert [loads(item) for item in tagged]
    long = [head(6, tag, width=width) + b"\x01" for tag in (1, 28, 258) for width in (2, 4, 8)]
    deep = [b"\x81" * depth + b"\x00" for depth in (3, 4, 5, 10, 100, 399, 1500)]
    for item in (*tagged, *long, *deep, *unhex("9fff 5f4161ff 7f6161ff bfff a200000001 61ff")):
        assert packet_outcome(UNKNOWN + item) == "cbor", item[:20].hex()


@pytest.mark.parametrize("major", [2, 3, 4, 5], ids=["bytes", "text", "array", "map"])
@pytest.mark.parametrize(
    "length", [65_508, 2**31 - 1, 2**31, 2**32, 2**53, 2**63 - 1, 2**63, 2**64 - 1]
)
def test_a_length_beyond_the_packet_is_refused_and_costs_no_memory(major, length):
    item = head(major, length, width=8)
    tracemalloc.start()
    try:
        assert refused_everywhere(item)
        assert refused_everywhere(item + b"\x00" * 100)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 1_000_000


@pytest.mark.parametrize("depth", [1, 2, 3, 7, 50, 1000, PACKET_BYTES_MAX - 1])
@pytest.mark.parametrize("opening", [b"\x81", b"\xa1\x00", b"\x81\xa1\x00", b"\xd8\x1c\x81"])
def test_nesting_is_refused_however_deep_it_goes(depth, opening):
    bomb = (opening * depth)[: PACKET_BYTES_MAX - 1]
    for item in (bomb + b"\x00", bomb):
        assert packet_outcome(item) != "ok"
        assert frame_outcome(item) != "ok"
        assert packet_outcome((b"\x82\x01" + item)[:PACKET_BYTES_MAX]) != "ok"


def test_a_depth_bomb_as_long_as_a_frame_does_not_reach_the_recursion_limit():
    assert sys.getrecursionlimit() < FRAME_BYTES_MAX
    assert frame_outcome(b"\x81" * FRAME_BYTES_MAX) == "cbor"


@pytest.mark.parametrize(
    "unit",
    [b"\x80", b"\xa0", b"\xe0", b"\x81\x80", b"\x81\xa0", b"\xa1\x00\x80", b"\xa1\xe0\xa0"],
    ids=bytes.hex,
)
def test_decoding_a_frame_uses_less_than_120_times_its_size_in_memory(unit):
    count = (FRAME_BYTES_MAX - 8) // len(unit)
    body = b"\x83\x01\x11" + head(4, count, width=4) + unit * count
    assert len(body) <= FRAME_BYTES_MAX
    tracemalloc.start()
    try:
        assert frame_outcome(body) != "ok"
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    # This includes three copies of the frame itself: as sent, as buffered, and as sliced out.
    assert peak < 120 * FRAME_BYTES_MAX


def test_arrays_beyond_the_requested_count_are_rejected_as_trailing():
    for extra in (1, 2, 65_000):
        with pytest.raises(DecodeError, match="trailing"):
            load_arrays_untrusted(b"\x81\x00" * (1 + extra), 0, 1)


# -- the decoder's fast path agrees with the general path, or falls back to it ---------------------

PLAIN = st.integers(0, 2**33) | st.binary(max_size=30) | st.text(max_size=30) | st.none()
HEADS = st.sampled_from([0x00, 0x17, 0x18, 0x1A, 0x41, 0x57, 0x58, 0x61, 0x77, 0x78, 0x81, 0xF6])


@pytest.mark.long
@given(st.lists(PLAIN, max_size=26).map(dumps) | st.binary(min_size=1, max_size=40), st.data())
@example(b"\x98\x01\x00", None)
def test_load_short_array_agrees_with_cbor2_or_falls_back(data, draw):
    damaged = [data, data + b"\x00"]
    if draw is not None:
        at = draw.draw(st.integers(0, len(data) - 1))
        damaged += [data[:at], data[:at] + bytes((draw.draw(HEADS),)) + data[at + 1 :]]
    for each in damaged:
        found = load_short_array(each, 0)
        assert found is None or [found] == load_arrays_untrusted(each, 0, 1)


@pytest.mark.parametrize(
    "message",
    [Ping(2**31, "a", "b", None, bytes(8)), Ack(2**31, summary=b"\x00"), Nack(2**31, 1)],
    ids=lambda message: type(message).__name__,
)
def test_pings_acks_and_nacks_are_decoded_by_load_short_array(message):
    assert load_short_array(codec.encode(message), 0) is not None


STEADY_STATE = [
    Ping(2**16, "a", "b" * 23, None, bytes(range(8))),
    Ping(2**32 - 1, "b" * 23, "a~ ", None, b"\xff" * 8),
    Ack(2**16, summary=b"\x00"),
]


@pytest.mark.parametrize("message", STEADY_STATE, ids=lambda message: type(message).__name__)
def test_steady_state_pings_and_acks_take_the_fast_path(message):
    write = write_ping if type(message) is Ping else write_ack
    assert read_probe(write(message), 0) == message


@pytest.mark.parametrize("number", [0, 2**16 - 1, 2**16, 2**32 - 1])
@pytest.mark.parametrize("name", ["a", "b" * 24, "ü" * 127])
def test_the_probe_fast_path_encodes_the_same_bytes_as_cbor2(number, name):
    ping = Ping(number, name, "me", None, bytes(range(8)))
    assert codec.encode(ping) == dumps([0, number, name, "me", None, ping.summary])
    for payload, summary in ((b"", b"\x00"), (b"", b"\x01"), (name.encode(), b"\x00")):
        ack = Ack(number, payload, summary)
        assert codec.encode(ack) == dumps([2, number, payload, summary])


@pytest.mark.long
@pytest.mark.parametrize("message", STEADY_STATE, ids=lambda message: type(message).__name__)
def test_the_probe_fast_path_agrees_with_the_general_decoder(message):
    good = codec.encode(message)
    damaged = [
        good[:at] + bytes((byte,)) + good[at + 1 :]
        for at in range(len(good))
        for byte in range(256)
    ]
    damaged += [good[:at] for at in range(len(good))] + [good + b"\x00"]
    damaged += [good[:at] + good[at + 1 :] for at in range(len(good))]
    for each in damaged:
        found = read_probe(each, 0)
        # After a message of another kind, all messages take the general path.
        packet = b"\x83\x01" + codec.encode(Nack(1)) + each
        assert found is None or codec.unpack_untrusted(packet) == [Nack(1), found]


@pytest.mark.parametrize("service", [0, 23, 24, 255])
@pytest.mark.parametrize("size", [0, 23, 24, 255, 256])
def test_service_updates_encode_like_cbor2_with_or_without_the_fast_path(service, size):
    update = ServiceNews(service, bytes(size))
    part = codec.encode(update)
    assert part == dumps([14, service, update.payload])
    assert codec.unpack_untrusted(codec.pack([part, part])) == [update, update]
    assert (read_updates(part, 0, 1) is not None) == (service < 24 <= size < 256)


def test_the_update_fast_path_agrees_with_the_general_decoder():
    part = codec.encode(ServiceNews(2, bytes(range(24))))
    good = part + part
    heads = [*range(5), *range(len(part), len(part) + 5)]
    damaged = [good[:at] + bytes((byte,)) + good[at + 1 :] for at in heads for byte in range(256)]
    damaged += [good[:at] for at in range(len(good))] + [good + b"\x00"]
    for each in damaged:
        found = read_updates(each, 0, 2)
        packet = b"\x84\x01" + codec.encode(Nack(1)) + each
        assert found is None or codec.unpack_untrusted(packet) == [Nack(1), *found]
