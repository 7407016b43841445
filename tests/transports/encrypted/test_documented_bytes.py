"""Tests that build and parse the native format by hand, following its documentation.

They use nothing from the implementation except the two endpoints. If this file cannot decrypt
something, an independent implementation of the documented format could not either.
"""

import hashlib
import hmac

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from tests.transports.encrypted_helpers import sealer
from trio_gossip import Address
from trio_gossip_transports._encrypted.sealing.streams import StreamSealer
from trio_gossip_transports._keyring.keyring import Keyring

PEER = Address("peer", 1)
LABEL = b"label"


def expand(key, info, size):
    prk = hmac.new(b"trio-gossip sealing 1", key, hashlib.sha256).digest()
    return hmac.new(prk, info + b"\1", hashlib.sha256).digest()[:size]


@pytest.fixture(params=[16, 24, 32])
def key(request):
    return bytes(range(request.param))


def handshake(key, kind, boot, counter, body):
    header = bytes((kind,)) + expand(key, b"id", 4) + boot + counter.to_bytes(6, "big")
    cipher = AESGCM(expand(key, b"handshake" + boot, len(key)))
    return header + cipher.encrypt(counter.to_bytes(12, "big"), body, header + LABEL)


def opened(key, data):
    cipher = AESGCM(expand(key, b"handshake" + data[5:13], len(key)))
    return cipher.decrypt(bytes(6) + data[13:19], data[19:], data[:19] + LABEL)


def test_packets_built_from_the_documented_format_are_accepted(key):
    receiver = sealer(key, label=LABEL)
    boot = b"my boot."
    hello = handshake(key, 0xE1, boot, 7, b"my nonce" + bytes(8))
    [(welcome, _)] = receiver.open(hello, PEER, 0.0).outgoing
    assert (welcome[0], welcome[1:5], len(welcome)) == (0xE2, expand(key, b"id", 4), 51)
    body = opened(key, welcome)
    assert body[:8] == b"my nonce"
    header = b"\xe3" + expand(key, b"id", 4) + body[8:] + (8).to_bytes(6, "big")
    cipher = AESGCM(expand(key, b"packet" + boot, len(key)))
    data = header + cipher.encrypt((8).to_bytes(12, "big"), b"content", header + boot + LABEL)
    assert receiver.open(data, PEER, 0.0).packets == [b"content"]


def test_sent_packets_can_be_decrypted_using_the_documented_format(key):
    sender = sealer(key, label=LABEL)
    [(hello, _)] = sender.seal(b"content", PEER, 0.0)
    boot, body = hello[5:13], opened(key, hello)
    assert (hello[0], len(hello), body[8:]) == (0xE1, 51, bytes(8))
    welcome = handshake(key, 0xE2, b"my boot.", 0, body[:8] + b"my token")
    [(data, _)] = sender.open(welcome, PEER, 0.0).outgoing
    assert data[:13] == b"\xe3" + expand(key, b"id", 4) + b"my token"
    cipher = AESGCM(expand(key, b"packet" + boot, len(key)))
    assert cipher.decrypt(bytes(6) + data[13:19], data[19:], data[:19] + boot + LABEL) == b"content"
    reset = handshake(key, 0xE4, b"my boot.", 1, b"my token" + bytes(8))
    [(again, _)] = sender.open(reset, PEER, 9.0).outgoing
    assert again[0] == 0xE1


class Side:
    """A handwritten implementation of the records in one direction."""

    def __init__(self, key, letter, randoms):
        info = b"stream" + letter + randoms + hashlib.sha256(LABEL).digest()[:16]
        self.cipher = AESGCM(expand(key, info, len(key)))
        self.letter = letter
        self.number = 0

    def seal(self, content):
        length = (len(content) + 16).to_bytes(4, "big")
        nonce = self.number.to_bytes(12, "big")
        self.number += 1
        return length + self.cipher.encrypt(nonce, content, self.letter + nonce + length)

    def open(self, record):
        nonce = self.number.to_bytes(12, "big")
        self.number += 1
        assert int.from_bytes(record[:4], "big") == len(record) - 4
        return self.cipher.decrypt(nonce, record[4:], self.letter + nonce + record[:4])


def test_a_stream_built_from_the_documented_format_works_in_both_directions(key):
    acceptor = StreamSealer(Keyring([key]), LABEL, accepted=True)
    acceptor.feed_untrusted(b"\xe8" + expand(key, b"id", 4) + b"random of opener")
    response = acceptor.outgoing
    assert response[:5] == b"\xe9" + expand(key, b"id", 4)
    randoms = b"random of opener" + response[5:21]
    ours, theirs = Side(key, b"O", randoms), Side(key, b"A", randoms)
    assert theirs.open(response[21:]) == b"\0"
    assert acceptor.feed_untrusted(ours.seal(b"\0content") + ours.seal(b"\1")) == b"content"
    assert acceptor.ended
    assert theirs.open(acceptor.seal(b"answer")) == b"\0answer"
    assert theirs.open(acceptor.end()) == b"\1"


def test_the_keyring_handover_follows_the_documented_format(key):
    new = bytes(32)
    ring = Keyring([new, key])
    ring.remove(key, grace=None)
    acceptor = StreamSealer(ring, LABEL, accepted=True)
    acceptor.feed_untrusted(b"\xe8" + expand(key, b"id", 4) + b"random of opener")
    randoms = b"random of opener" + acceptor.outgoing[5:21]
    ours, theirs = Side(key, b"O", randoms), Side(key, b"A", randoms)
    assert theirs.open(acceptor.outgoing[21:]) == b"\3"
    acceptor.outgoing = b""
    with pytest.raises(Exception, match="uses a removed key, and was sent the current keys"):
        acceptor.feed_untrusted(ours.seal(b"\0"))
    size = 4 + int.from_bytes(acceptor.outgoing[:4], "big")
    assert theirs.open(acceptor.outgoing[:size]) == b"\2" + b"\x20" + new
    assert theirs.open(acceptor.outgoing[size:]) == b"\1"
