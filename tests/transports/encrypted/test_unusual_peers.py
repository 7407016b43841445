"""What the native sealers do with stray bytes and oversized records."""

import hashlib

import pytest

from tests.clocks import START
from tests.transports.encrypted_helpers import K1, A, B, rotated, sealed, sealer, session
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._encrypted.sealing import native, streams
from trio_gossip_transports._encrypted.sealing.native import BODY_BYTES, HELLO, OVERHEAD, RESET
from trio_gossip_transports._encrypted.sealing.streams import (
    OPENER,
    PREFACE_BYTES,
    RECORD_BYTES_MAX,
    SealedStreamError,
    StreamSealer,
    refusal,
)

# -- packets ---------------------------------------------------------------------------


def test_a_member_that_only_answers_handshakes_stays_within_the_counter_limit(monkeypatch):
    monkeypatch.setattr(native, "COUNTER_MAX", 2)
    receiver = sealer()
    counters = []
    for _ in range(4):
        [(hello, _)] = sealer().seal(b"data", B, START)
        [(welcome, _)] = receiver.open(hello, A, START).outgoing
        counters.append(int.from_bytes(welcome[13:19]))
    assert counters == [0, 1, 0, 1]


def test_a_datagram_of_an_unknown_type_and_the_size_of_a_handshake_is_dropped():
    _, sender, _ = session()
    opened = sender.open(bytes(OVERHEAD + BODY_BYTES), B, START)
    assert (opened.packets, opened.outgoing) == ([], [])


def test_a_truncated_hello_gets_no_reply():
    assert sealer().open(bytes((HELLO,)), A, START).outgoing == []


def test_a_reset_is_never_larger_than_the_packet_that_causes_it():
    _, sender, _ = session()
    restarted = sealer()
    assert restarted.open(sealed(sender, "b", bytes(BODY_BYTES - 1)), A, START).outgoing == []
    packet = sealed(sender, "b", bytes(BODY_BYTES))
    [(reset, _)] = restarted.open(packet, A, START).outgoing
    assert (reset[0], len(reset)) == (RESET, len(packet))


# -- streams ---------------------------------------------------------------------------


class RawOpener:
    """A peer with the first key that can send any record, after prefaces with ``acceptor``."""

    def __init__(self, ring):
        self.acceptor = StreamSealer(ring, accepted=True)
        random = bytes(16)
        self.acceptor.feed_untrusted(bytes((OPENER,)) + Key(K1).id + random)
        context = random + self.acceptor.outgoing[5:PREFACE_BYTES] + hashlib.sha256().digest()[:16]
        self.seal = streams._Direction(Key(K1), b"O", context).seal

    def send(self, kind, data=b""):
        return self.acceptor.feed_untrusted(self.seal(kind, data))


@pytest.fixture
def peer():
    """Provide the peer of an open stream."""
    peer = RawOpener(Keyring([K1]))
    assert peer.send(streams._DATA, b"first") == b"first"
    return peer


def test_an_oversized_record_is_refused_even_if_it_arrives_in_one_read(peer):
    with pytest.raises(SealedStreamError, match="impossible length"):
        peer.send(streams._DATA, bytes(RECORD_BYTES_MAX + 1))


def test_a_byte_that_is_inserted_before_a_whole_record_breaks_the_stream(peer):
    assert peer.acceptor.feed_untrusted(b"\0") == b""
    with pytest.raises(SealedStreamError):
        peer.send(streams._DATA, b"second")


@pytest.mark.parametrize("kind", [streams._PROVE, streams._NEWER])
def test_a_record_of_the_handshake_breaks_an_open_stream(peer, kind):
    with pytest.raises(SealedStreamError, match="unknown kind"):
        peer.send(kind)


def test_a_dialling_peer_cannot_pose_as_a_member_that_refuses_our_key():
    acceptor = StreamSealer(Keyring([K1]), accepted=True)
    with pytest.raises(SealedStreamError, match="does not encrypt its streams"):
        acceptor.feed_untrusted(refusal(1, Key(K1).id))


def test_a_rotation_does_not_revoke_an_accepted_stream_that_has_no_key_yet():
    ring = Keyring([K1])
    acceptor = StreamSealer(ring, accepted=True)
    rotated(ring, leaked=True)
    assert not acceptor.is_revoked
