"""Records, frames, packets and padding of both encrypted formats, at their boundaries."""

import math
import socket
import sys

import pytest
import trio
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from tests.clocks import START
from tests.sizes import around, cuts_near, patterned
from tests.transports.eager_stream import EagerStream
from tests.transports.encrypted_helpers import K1, A, sealed, session
from trio_gossip._runtime.bursts import BURST_BYTES
from trio_gossip.codec._native.codec import PACKET_BYTES_MAX
from trio_gossip_transports import Keyring
from trio_gossip_transports._encrypted.sealing import memberlist_streams
from trio_gossip_transports._encrypted.sealing.memberlist import MemberlistSealer
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import BLOCK_BYTES, SEALED_BYTES
from trio_gossip_transports._encrypted.sealing.memberlist_streams import (
    FRAME,
    FRAME_BYTES_MAX,
    MemberlistStreamSealer,
)
from trio_gossip_transports._encrypted.sealing.streams import (
    _DATA,
    _HEAD_BYTES,
    _TAG_BYTES,
    PREFACE_BYTES,
    RECORD_BYTES_MAX,
    SealedStreamError,
    StreamSealer,
)
from trio_gossip_transports._encrypted.stream import EncryptedStream
from trio_gossip_transports._encrypted.transport import LABEL_BYTES_MAX

RECORD_OVERHEAD = _HEAD_BYTES + len(_DATA) + _TAG_BYTES
FRAME_HEAD_BYTES = memberlist_streams._HEAD_BYTES
FRAME_OVERHEAD = FRAME_HEAD_BYTES + SEALED_BYTES

RECORD_SIZES = around(
    1,
    RECORD_BYTES_MAX - len(_DATA) - _TAG_BYTES,  # the largest record of the reader's fast path
    RECORD_BYTES_MAX,
    2 * RECORD_BYTES_MAX,
    BURST_BYTES,
)
SMALL_FRAME_BYTES = 4 * BLOCK_BYTES


def native_ends():
    """Return two sealers that have authenticated each other."""
    opener = StreamSealer(Keyring([K1]), accepted=False)
    acceptor = StreamSealer(Keyring([K1]), accepted=True)
    acceptor.feed_untrusted(opener.outgoing)
    opener.feed_untrusted(acceptor.outgoing)
    assert opener.ready
    assert acceptor.feed_untrusted(opener.seal(b"proof")) == b"proof"
    opener.outgoing = b""
    acceptor.outgoing = b""
    return opener, acceptor


def memberlist_ends(label=b""):
    return [MemberlistStreamSealer(Keyring([K1]), label, accepted=each) for each in (False, True)]


@pytest.fixture
def small_frames(monkeypatch):
    """Shrink memberlist's frames, whose real size is too dear for a quick test."""
    monkeypatch.setattr(memberlist_streams, "FRAME_BYTES_MAX", SMALL_FRAME_BYTES)
    monkeypatch.setattr(MemberlistStreamSealer, "chunk_bytes", SMALL_FRAME_BYTES)


# -- streams without I/O ----------------------------------------------------------------


@pytest.mark.parametrize("in_parts", [False, True])
def test_data_arrives_whole_in_the_fewest_records(in_parts):
    writer, reader = native_ends()
    for size in RECORD_SIZES:
        data = patterned(size)
        records = b"".join(writer.seal_in_parts(data)) if in_parts else writer.seal(data)
        assert len(records) == size + math.ceil(size / RECORD_BYTES_MAX) * RECORD_OVERHEAD
        assert reader.feed_untrusted(records) == data


@pytest.mark.parametrize(
    ("make_ends", "head", "overhead"),
    [
        (native_ends, _HEAD_BYTES, RECORD_OVERHEAD),
        (memberlist_ends, FRAME_HEAD_BYTES, FRAME_OVERHEAD),
    ],
)
def test_a_record_is_delivered_with_its_last_byte_wherever_a_read_ends(make_ends, head, overhead):
    writer, reader = make_ends()
    first_end = len(b"first") + overhead
    for at in around(1, head, first_end, first_end + head, 2 * first_end - 1):
        data = writer.seal(b"first") + writer.seal(b"other")
        complete = [b"", b"first", b"firstother"][at // first_end]
        assert reader.feed_untrusted(data[:at]) == complete
        assert complete + reader.feed_untrusted(data[at:]) == b"firstother"


def test_a_preface_is_answered_with_its_last_byte():
    preface = StreamSealer(Keyring([K1]), accepted=False).outgoing
    assert len(preface) == PREFACE_BYTES
    for start, rest in cuts_near(preface, 1, PREFACE_BYTES):
        acceptor = StreamSealer(Keyring([K1]), accepted=True)
        acceptor.feed_untrusted(start)
        assert not acceptor.outgoing
        acceptor.feed_untrusted(rest)
        assert acceptor.outgoing


def test_a_record_with_one_byte_too_many_is_refused_although_it_is_authentic():
    writer, reader = native_ends()
    with pytest.raises(SealedStreamError, match="impossible length"):
        reader.feed_untrusted(writer._ours.seal(_DATA, patterned(RECORD_BYTES_MAX + 1)))


def check_frames(limit, sizes):
    writer, reader = memberlist_ends()
    for size in sizes:
        data = patterned(size)
        frames = writer.seal(data)
        assert len(frames) == size + math.ceil(size / limit) * FRAME_OVERHEAD
        assert reader.feed_untrusted(frames) == data


def test_data_arrives_whole_in_the_fewest_frames(small_frames):
    check_frames(SMALL_FRAME_BYTES, around(1, SMALL_FRAME_BYTES, 2 * SMALL_FRAME_BYTES))


@pytest.mark.long
def test_data_arrives_whole_in_the_fewest_frames_of_the_real_size():
    check_frames(FRAME_BYTES_MAX, [FRAME_BYTES_MAX, FRAME_BYTES_MAX + 1])


@pytest.mark.parametrize("size", [1, LABEL_BYTES_MAX])
def test_a_label_is_removed_wherever_a_read_ends(size):
    label = patterned(size)
    writer, _ = memberlist_ends(label)
    for parts in cuts_near(writer.outgoing + writer.seal(b"data"), 1, len(writer.outgoing)):
        _, reader = memberlist_ends(label)
        assert [reader.feed_untrusted(part) for part in parts] == [b"", b"data"]


# -- streams with I/O -------------------------------------------------------------------

FORMATS = pytest.mark.parametrize("make_ends", [native_ends, memberlist_ends])


@FORMATS
async def test_a_write_arrives_whole_whether_or_not_it_may_wait(make_ends, small_frames):
    writer, reader = make_ends()
    inner = EagerStream()
    stream = EncryptedStream(inner, writer, on_error=pytest.fail)
    for size in around(1, writer.chunk_bytes, 2 * writer.chunk_bytes):
        data = patterned(size)
        rest = stream.send_nowait(data)
        assert rest == (data if size > writer.chunk_bytes else None)
        assert reader.feed_untrusted(inner.take_sent()) + (rest or b"") == data
        await stream.send_all(data)
        assert reader.feed_untrusted(inner.take_sent()) == data


@FORMATS
async def test_a_read_returns_no_more_than_it_is_asked_for_and_keeps_the_rest(
    make_ends, autojump_clock
):
    writer, reader = make_ends()
    inner = EagerStream()
    stream = EncryptedStream(inner, reader, on_error=pytest.fail)
    asked = 10
    for size in around(asked, 2 * asked):
        data = patterned(size)
        inner.incoming.put_data(writer.seal(data))
        for start in range(0, size, asked):
            with trio.fail_after(1):
                assert await stream.receive_some(asked) == data[start : start + asked]
        assert stream.receive_buffered(asked) == b""


@pytest.mark.sockets
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no writev")
@pytest.mark.parametrize("buffer_bytes", [RECORD_BYTES_MAX // 2, 2 * BURST_BYTES])
async def test_a_burst_arrives_whole_however_much_the_socket_takes(buffer_bytes):
    writer, reader = native_ends()
    near, far = trio.socket.socketpair()
    near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, buffer_bytes)
    stream = EncryptedStream(trio.SocketStream(near), writer, on_error=pytest.fail)
    sizes = [*around(RECORD_BYTES_MAX, 2 * RECORD_BYTES_MAX), BURST_BYTES - 1, BURST_BYTES]

    async def write():
        for size in sizes:
            rest = stream.send_burst_nowait(patterned(size))
            if stream.unsent_bytes:
                await stream.send_unsent(1)
            if rest is not None:
                await stream.send_all(rest)
        await stream.send_eof()

    arrived = bytearray()
    with near, far, trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            while data := await far.recv(BURST_BYTES):
                arrived += reader.feed_untrusted(data)
    assert arrived == b"".join(map(patterned, sizes))


# -- packets and padding ----------------------------------------------------------------


def test_a_native_packet_grows_by_exactly_its_declared_overhead():
    _, a, b = session()
    for size in (1, *around(BLOCK_BYTES), PACKET_BYTES_MAX - a.overhead):
        packet = sealed(a, "b", patterned(size))
        assert len(packet) == size + a.overhead
        assert b.open(packet, A, START).packets == [patterned(size)]


@pytest.mark.parametrize("label_size", [0, 1, LABEL_BYTES_MAX])
def test_a_memberlist_packet_grows_by_exactly_its_declared_overhead(label_size):
    sealer = MemberlistSealer(Keyring([K1]), patterned(label_size))
    for size in (1, *around(BLOCK_BYTES), PACKET_BYTES_MAX - sealer.overhead):
        [(packet, _)] = sealer.seal(patterned(size), A, 0.0)
        assert len(packet) == size + sealer.overhead
        assert sealer.open(packet, A, 0.0).packets == [patterned(size)]


def padded(data):
    size = BLOCK_BYTES - len(data) % BLOCK_BYTES
    return data + bytes([size]) * size


def in_version_0(plaintext, associated=b""):
    nonce = bytes(12)
    return b"\0" + nonce + AESGCM(K1).encrypt(nonce, plaintext, associated)


def test_padding_of_each_length_is_removed_from_packets_and_frames(small_frames):
    sealer = MemberlistSealer(Keyring([K1]), b"")
    _, reader = memberlist_ends()
    for size in range(1, SMALL_FRAME_BYTES + 1):
        data = patterned(size)
        assert sealer.open(in_version_0(padded(data)), A, 0.0).packets == [data]
        head = bytes([FRAME]) + (SEALED_BYTES + len(padded(data))).to_bytes(4)
        assert reader.feed_untrusted(head + in_version_0(padded(data), head)) == data


@pytest.mark.parametrize("size", [0, BLOCK_BYTES + 1])
def test_padding_of_an_impossible_length_is_refused(size):
    sealer = MemberlistSealer(Keyring([K1]), b"")
    assert sealer.open(in_version_0(bytes([size]) * 2 * BLOCK_BYTES), A, 0.0).packets == []


@pytest.mark.parametrize("size", [SEALED_BYTES, SEALED_BYTES + FRAME_BYTES_MAX + BLOCK_BYTES + 1])
def test_a_frame_just_outside_the_possible_lengths_is_refused_at_its_head(size):
    _, reader = memberlist_ends()
    with pytest.raises(SealedStreamError, match="impossible length"):
        reader.feed_untrusted(bytes([FRAME]) + size.to_bytes(4))
