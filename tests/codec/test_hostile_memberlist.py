"""Hostile input to the memberlist codec.

The input is truncated, longer than declared, altered, nested, or has impossible values. Each case
must be rejected cheaply and with a known reason.
"""

import json
import tracemalloc
import zlib
from contextlib import suppress
from pathlib import Path

import msgpack
import pytest

from tests.codec.lzw import compressed
from tests.codec.outcomes import known
from trio_gossip.codec import DecodeError
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec._memberlist.codec import COMPOUND_PARTS_MAX, PACKET_PARTS_MAX
from trio_gossip.codec.messages import Nack, SyncEnd, Unknown, UserMessage

CODEC = MemberlistCodec("me", 300)
REASONS = {"msgpack", "field", "shape", "checksum", "compression"}
CAPTURED = json.loads((Path(__file__).parent / "memberlist_vectors.json").read_text())
PACKETS = {name: bytes.fromhex(data) for name, data in CAPTURED["packets"].items()}
STREAMS = {name: bytes.fromhex(data) for name, data in CAPTURED["streams"].items()}

ALIVE = {
    "Addr": b"\x7f\0\0\1",
    "Incarnation": 1,
    "Meta": b"",
    "Node": "a",
    "Port": 7946,
    "Vsn": bytes((1, 5, 2, 0, 0, 0)),
}


def outcome(data):
    """Return ``"ok"``, ``"unknown"`` if a message was skipped, or the reason for rejection."""
    try:
        messages = CODEC.unpack_untrusted(data)
    except DecodeError as error:
        return known(error, REASONS)
    return "unknown" if any(isinstance(each, Unknown) for each in messages) else "ok"


def stream_outcome(data):
    reader = CODEC.stream_decoder(accepted=True)
    frames = []
    try:
        frames += reader.feed_untrusted(data)
        while reader.is_behind:
            frames += reader.feed_untrusted(b"")
    except DecodeError as error:
        return known(error, REASONS | {"unknown_frame", "sealed"}, held=reader.buffered)
    return "ok" if frames else "partial"


def alive(**changes):
    return b"\4" + msgpack.packb({**ALIVE, **changes}, use_bin_type=False)


@pytest.mark.long
@pytest.mark.parametrize("name", PACKETS)
def test_corrupted_or_truncated_go_packets_do_not_crash_the_decoder(name):
    packet = PACKETS[name]
    assert outcome(packet) == "ok"
    for at in range(len(packet)):
        for byte in range(0, 256, 15):
            outcome(packet[:at] + bytes((byte,)) + packet[at + 1 :])
        outcome(packet[:at])


@pytest.mark.long
@pytest.mark.parametrize("name", STREAMS)
def test_corrupted_or_truncated_go_streams_do_not_crash_the_decoder(name):
    stream = STREAMS[name]
    assert stream_outcome(stream) == "ok"
    for at in range(len(stream)):
        for byte in range(0, 256, 51):
            stream_outcome(stream[:at] + bytes((byte,)) + stream[at + 1 :])
        assert stream_outcome(stream[:at]) in ("ok", "partial")


def test_a_valid_alive_message_is_accepted():
    assert outcome(alive()) == "ok"


@pytest.mark.parametrize(
    "changes",
    [
        {"Port": 0},
        {"Port": 65536},
        {"Port": -1},
        {"Port": True},
        {"Incarnation": 0},
        {"Incarnation": 2**32},
        {"Incarnation": 1.0},
        {"Addr": b""},
        {"Addr": b"\1\2\3"},
        {"Addr": bytes(17)},
        {"Addr": None},
        {"Vsn": b"\1\5\2"},
        {"Vsn": b""},
        {"Vsn": b"\0\5\2\0\0\0"},
        {"Vsn": b"\5\1\2\0\0\0"},
        {"Node": b"\xff\xfe"},
        {"Node": ""},
        {"Node": "a\nb"},
        {"Node": "a" * 256},
        {"Node": 5},
        {"Meta": bytes(513)},
        {"Meta": 7},
    ],
    ids=str,
)
def test_an_invalid_field_rejects_only_its_own_message(changes):
    assert outcome(alive(**changes)) == "field"
    packet = CODEC.pack([alive(**changes), CODEC.encode(Nack(1))])
    assert CODEC.unpack_untrusted(packet) == [Unknown(4), Nack(1)]


HEADS = b"\xdc\xdd\xde\xdf\xda\xdb\xc4\xc5\xc6\xc7\xc8\xc9"


@pytest.mark.parametrize("item", [bytes((head,)) + b"\x7f\xff\xff\xff" for head in HEADS])
def test_a_huge_declared_length_is_rejected_with_bounded_memory(item):
    tracemalloc.start()
    try:
        for data in (b"\4" + item, b"\4\x81\xa4Node" + item + bytes(100), b"\4\x81" + item):
            assert outcome(data) in ("msgpack", "field")
            assert stream_outcome(b"\6" + data[1:]) != "ok"
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 1_000_000


@pytest.mark.parametrize("head", [b"\x91", b"\x81\xa1a", b"\xdc\xff\xff", b"\x81\x91"])
def test_nested_heads_are_refused_however_deep_they_go(head):
    bomb = head * (65_000 // len(head))
    tracemalloc.start()
    try:
        assert outcome(b"\4" + bomb) == "msgpack"
        assert stream_outcome(b"\6" + bomb) == "msgpack"
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 1_000_000


def test_nesting_depth_and_part_count_of_a_packet_are_limited():
    nack = CODEC.encode(Nack(1))
    for wrap in (lambda data: b"\7\1" + len(data).to_bytes(2) + data, compressed):
        data = nack
        for _ in range(10):
            data = wrap(data)
        assert outcome(data) in ("unknown", "shape")
    many = CODEC.pack([CODEC.pack([nack] * 250)] * 4)
    assert outcome(many) == "shape"
    assert len(CODEC.unpack_untrusted(CODEC.pack([nack] * PACKET_PARTS_MAX))) == PACKET_PARTS_MAX


@pytest.mark.long
def test_a_decompression_bomb_is_rejected():
    assert outcome(compressed(b"\x08" + bytes(1400))) == "ok"
    assert outcome(compressed(b"\x08" + bytes(10**6))) == "compression"


def test_a_truncated_compound_keeps_whole_parts_and_a_bad_header_is_rejected():
    good = CODEC.pack([CODEC.encode(Nack(1)), CODEC.encode(UserMessage("", b"hello"))])
    assert CODEC.unpack_untrusted(good[:-2]) == [Nack(1)]
    assert outcome(b"\7\xff" + good[2:]) == "shape"
    assert outcome(b"\7") == "shape"
    assert outcome(b"") == "shape"


def test_a_checksum_mismatch_is_rejected():
    data = CODEC.encode(Nack(1))
    good = b"\x0c" + zlib.crc32(data).to_bytes(4) + data
    assert CODEC.unpack_untrusted(good) == [Nack(1)]
    for at in range(1, len(good)):
        assert outcome(good[:at] + bytes((good[at] ^ 1,)) + good[at + 1 :]) == "checksum"


def test_a_compound_packet_is_limited_to_255_parts():
    room = CODEC.room(65_000)
    taken = 0
    while room.take(1):
        taken += 1
    assert taken == COMPOUND_PARTS_MAX == 255


@pytest.mark.long
def test_a_stream_decoder_has_no_backlog_after_a_deferred_error():
    reader = CODEC.stream_decoder(accepted=True)
    opening = b"\x08\x81\xaaUserMsgLen\xce\0\xff\xff\xff"
    reader.feed_untrusted(compressed(opening + bytes(50_000))[:-3] + bytes(3))
    assert reader.is_behind
    while reader.is_behind:
        with suppress(DecodeError):
            reader.feed_untrusted(b"")
    assert reader.feed_untrusted(b"") == []


def test_an_invalid_record_is_skipped_and_the_others_are_kept():
    header = b"\6\x83\xa4Join\xc2\xa5Nodes\2\xacUserStateLen\0"
    good = {"Name": "b", "State": 0, **{key: ALIVE[key] for key in ALIVE if key != "Node"}}
    records = [msgpack.packb({**good, **odd}, use_bin_type=False) for odd in ({"Port": 0}, {})]
    found = CODEC.stream_decoder(accepted=True).feed_untrusted(header + b"".join(records))
    assert [record.name for record in found[1].records] == ["b"]
    assert found[2] == SyncEnd(1)
