"""The encoding of messages and frames: golden vectors and round trips.

The wire format is pinned, because other programs and other versions rely on every byte.
"""

from pathlib import Path
from typing import get_args

import pytest
from cbor2 import dumps
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.codec import strategies, vectors
from trio_gossip._model.addresses import Address
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native.fields import address as read_address
from trio_gossip.codec._native.fields import pack_address
from trio_gossip.codec._native.frame_coders import FRAME_CODERS
from trio_gossip.codec._native.frames import FRAME_BYTES_MAX, FrameDecoder
from trio_gossip.codec._native.version import WIRE_VERSION
from trio_gossip.codec.messages import (
    Ack,
    Alive,
    Frame,
    IndirectPing,
    Message,
    Nack,
    Ping,
    Suspect,
    Unknown,
)

WIRE = Path(__file__).parents[2] / "docs" / "internals/wire.md"

codec = NativeCodec()


def title(value):
    return type(value).__name__ if not isinstance(value, str) else ""


# -- golden bytes ----------------------------------------------------------------------------------


@pytest.mark.parametrize(("message", "expected"), vectors.MESSAGES, ids=title)
def test_a_message_matches_its_golden_bytes(message, expected):
    assert codec.pack([codec.encode(message)]).hex() == expected
    assert codec.unpack_untrusted(bytes.fromhex(expected)) == [message]


@pytest.mark.parametrize(("frame", "expected"), vectors.FRAMES, ids=title)
def test_a_frame_matches_its_golden_bytes(frame, expected):
    assert codec.encode_frame(frame).hex() == expected
    for accepted in (True, False):
        decoder = codec.stream_decoder(accepted=accepted)
        assert decoder.feed_untrusted(bytes.fromhex(expected)) == [frame]


@pytest.mark.parametrize(("address", "expected"), vectors.ADDRESSES, ids=str)
def test_an_address_matches_its_golden_bytes(address, expected):
    packed = pack_address(address)
    assert dumps(packed).hex() == expected
    assert read_address(packed) == address


def test_two_messages_share_one_packet():
    messages, expected = vectors.COMPOUND
    assert codec.pack([codec.encode(message) for message in messages]).hex() == expected
    assert codec.unpack_untrusted(bytes.fromhex(expected)) == messages


def test_an_unknown_message_code_does_not_invalidate_the_packet():
    packet = bytes.fromhex(vectors.UNKNOWN_CODE)
    assert codec.unpack_untrusted(packet) == [Nack(1), Unknown(200)]


@pytest.mark.parametrize("code", vectors.all_hex())
def test_every_vector_appears_in_the_documentation(code):
    # The page groups hex digits in pairs, one field per line. Comments follow two spaces.
    page = WIRE.read_text(encoding="utf-8")
    fields = (line.strip().partition("  ")[0] for line in page.splitlines())
    assert code in "".join(field.replace(" ", "") if field else "|" for field in fields)


def test_every_message_and_every_frame_has_a_code_a_vector_and_a_strategy():
    messages, frames = {*get_args(Message)} - {Unknown}, {*get_args(Frame)}
    assert {type(message) for message, _ in vectors.MESSAGES} == messages
    assert {type(frame) for frame, _ in vectors.FRAMES} == frames
    assert {*strategies.messages_by_type} == messages
    assert {*strategies.frames_by_type} == frames
    assert len({kind.code for kind in messages | frames}) == len(messages | frames)
    assert FRAME_CODERS.keys() == {kind.code for kind in frames}


# -- arbitrary contents ----------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("kind", strategies.messages_by_type, ids=lambda kind: kind.__name__)
@given(data=st.data())
@settings(max_examples=60)
def test_a_message_round_trips(kind, data):
    message = data.draw(strategies.messages_by_type[kind])
    assert codec.unpack_untrusted(codec.pack([codec.encode(message)])) == [message]


@pytest.mark.long
@pytest.mark.parametrize("kind", strategies.frames_by_type, ids=lambda kind: kind.__name__)
@given(data=st.data())
@settings(max_examples=60)
def test_a_frame_round_trips(kind, data):
    frame = data.draw(strategies.frames_by_type[kind])
    decoder = FrameDecoder()
    assert decoder.feed_untrusted(codec.encode_frame(frame)) == [frame]
    assert decoder.buffered == 0


@pytest.mark.long
@given(strategies.full_chunks)
@settings(max_examples=10)
def test_a_full_chunk_of_members_fits_the_frame_size_limit(frame):
    encoded = codec.encode_frame(frame)
    assert len(encoded) <= FRAME_BYTES_MAX
    assert FrameDecoder().feed_untrusted(encoded) == [frame]


@pytest.mark.long
@given(strategies.addresses)
def test_an_address_round_trips(address):
    assert read_address(pack_address(address)) == address


@pytest.mark.long
def test_decoded_alive_claims_of_a_thousand_members_are_cached():
    def packets(incarnation):
        for number in range(1000):
            there = Address(f"10.0.{number >> 8}.{number & 255}", 7946)
            claim = Alive(incarnation, f"worker-{number}", there, b"", VERSIONS_DEFAULT)
            yield codec.pack([codec.encode(claim)])

    def read(incarnation):
        return [codec.unpack_untrusted(packet)[0] for packet in packets(incarnation)]

    first, again, later = read(1), read(1), read(2)
    assert all(one is other for one, other in zip(first, again, strict=True))
    assert all(one.address is other.address for one, other in zip(first, later, strict=True))


@pytest.mark.parametrize("incarnation", [True, 1.0, []], ids=repr)
def test_the_claim_cache_does_not_bypass_field_type_checks(incarnation):
    def packet(number):
        fields = [number, "worker", b"\x7f\0\0\1\x1f\x0a", b"", VERSIONS_DEFAULT, ""]
        return dumps([WIRE_VERSION, [Alive.code, *fields]])

    assert codec.unpack_untrusted(packet(1))
    with pytest.raises(DecodeError, match="field"):
        codec.unpack_untrusted(packet(incarnation))


def test_an_encoded_address_drops_ipv4_mapping_and_ipv6_zone():
    for host, decoded in (("::ffff:10.0.0.1", "10.0.0.1"), ("fe80::1%eth0", "fe80::1")):
        assert read_address(pack_address(Address(host, 80))) == Address(decoded, 80)


# -- urgent packets are recognised by their first bytes --------------------------------------------


@pytest.mark.parametrize(("message", "packet"), vectors.MESSAGES, ids=title)
def test_only_pings_ping_reqs_acks_and_nacks_are_urgent(message, packet):
    is_urgent = isinstance(message, Ping | IndirectPing | Ack | Nack)
    assert codec.is_urgent(bytes.fromhex(packet)) == is_urgent


@pytest.mark.parametrize("others", [1, 21, 22, 23, 126])
def test_a_ping_makes_a_packet_urgent_only_when_it_comes_first(others):
    ping, updates = codec.encode(Ping(1, "b", "a")), [codec.encode(Suspect(2, "b", "a"))] * others
    assert codec.is_urgent(codec.pack([ping, *updates]))
    assert not codec.is_urgent(codec.pack([*updates, ping]))


def test_is_urgent_handles_truncated_and_malformed_packets():
    whole = codec.pack([codec.encode(Ack(1, b""))])
    assert [codec.is_urgent(whole[:size]) for size in range(6)] == [False] * 4 + [True] * 2
    assert not codec.is_urgent(bytes([whole[0], 9]) + whole[2:]), "other versions are never urgent"
    assert not codec.is_urgent(b"\x98")
