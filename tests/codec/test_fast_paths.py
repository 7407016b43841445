"""A fast path reads the usual layouts, and never reads other bytes unlike the general decoder."""

import pytest

from trio_gossip.codec import NativeCodec
from trio_gossip.codec._native.cbor import load_arrays_untrusted, load_short_array
from trio_gossip.codec._native.fast_path import read_probe, read_updates
from trio_gossip.codec._native.frame_coders import decode_frame
from trio_gossip.codec._native.message_coders import decode_message
from trio_gossip.codec._native.rpc_frames import read_call
from trio_gossip.codec.messages import Answer, Ask, Ping, ServiceNews

CODEC = NativeCodec()
NUMBER = 1 << 20
SUMMARY = bytes(range(8))

EDGES = bytes.fromhex("00 17 18 1a 40 57 58 59 60 61 77 78 80 f5 f6")
"""First bytes of CBOR items, at the edges of the ranges that the fast paths read."""


def variants(data):
    """Yield ``data`` extended, cut at each position, and with each byte replaced."""
    yield data + b"\0"
    for at in range(len(data)):
        yield data[:at]
        for byte in EDGES:
            yield data[:at] + bytes((byte,)) + data[at + 1 :]


def general_array(data):
    return load_arrays_untrusted(data, 0, 1)[0]


def general_message(data):
    return decode_message(general_array(data))


def assert_alike(fast, general, data):
    """Assert that ``fast`` reads ``data``, and each variant as ``general`` does or not at all."""
    assert fast(data) == general(data)
    for variant in variants(data):
        found = fast(variant)
        assert found is None or found == general(variant), variant


def test_a_short_array_is_read_as_cbor2_reads_it():
    data = b"\x85\x17\x1a\x00\x10\x00\x00\x62me\x42ab\xf6"
    assert_alike(lambda data: load_short_array(data, 0), general_array, data)


def test_a_ping_is_read_as_the_general_decoder_reads_it():
    data = CODEC.encode(Ping(NUMBER, "you", "me", None, SUMMARY))
    assert_alike(lambda data: read_probe(data, 0), general_message, data)


@pytest.mark.parametrize(
    "names",
    [b"\x60\x62me", b"\x62me\x60", b"\x78" + b"n" * 24 + b"\x62me", b"\x62me\x78" + b"n" * 24],
    ids=["no target", "no source", "long target", "long source"],
)
def test_a_ping_with_an_invalid_name_is_left_to_the_general_decoder(names):
    valid = CODEC.encode(Ping(NUMBER, "you", "me", None, SUMMARY))
    assert read_probe(valid.replace(b"\x63you\x62me", names), 0) is None


def test_a_service_update_is_read_as_the_general_decoder_reads_it():
    data = CODEC.encode(ServiceNews(3, bytes(24)))
    assert_alike(lambda data: read_updates(data, 0, 1), lambda data: [general_message(data)], data)


@pytest.mark.parametrize(
    "frame",
    [
        Ask(NUMBER, "e", b""),
        Ask(NUMBER, "n" * 23, b"x"),
        Answer(NUMBER, 0, b""),
        Answer(NUMBER, 0, bytes(31)),  # with its length, as long as a text with the head 0x60
    ],
    ids=["short name", "long name", "empty payload", "long payload"],
)
def test_a_call_is_read_as_the_general_decoder_reads_it(frame):
    assert_alike(read_call, decode_frame, CODEC.encode_frame(frame)[4:])


@pytest.mark.parametrize("name", [b"\x60", b"\x78" + b"n" * 24], ids=["empty", "long"])
def test_a_request_with_an_invalid_name_is_left_to_the_general_decoder(name):
    valid = CODEC.encode_frame(Ask(NUMBER, "echo", b""))[4:]
    assert read_call(valid.replace(b"\x64echo", name)) is None
