"""Tests of memberlist's packet encryption: vectors, labels, keys, versions, plaintext, garbage."""

import json
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given
from hypothesis import strategies as st

from tests.transports.encrypted_helpers import A
from trio_gossip_transports import Keyring
from trio_gossip_transports._encrypted.sealing import memberlist_cipher
from trio_gossip_transports._encrypted.sealing.base import Opened, Trouble
from trio_gossip_transports._encrypted.sealing.memberlist import MemberlistSealer
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import (
    MemberlistCipher,
    label_header,
)
from trio_gossip_transports._encrypted.sealing.memberlist_streams import MemberlistStreamSealer
from trio_gossip_transports._keyring.keyring import KEYS_MAX

KEYS = [bytes((number,)) * size for number, size in enumerate((16, 24, 32), 1)]
LABELS = st.binary(max_size=255)


def sealer(*keys, label=b"", **options):
    return MemberlistSealer(Keyring(keys or KEYS[:1]), label, **options)


def sealed_by(one, data):
    ((sealed, address),) = one.seal(data, A, 0.0)
    assert address == A
    return sealed


def version_0(key, padded, label=b""):
    """Return a version 0 packet for content that is already padded, correctly or not."""
    return bytes(13) + AESGCM(key).encrypt(bytes(12), padded, label)


def padded(data):
    size = 16 - len(data) % 16
    return data + bytes((size,)) * size


# -- test vectors from memberlist ------------------------------------------------------

VECTORS = json.loads((Path(__file__).parent / "serf_vectors.json").read_text())
CAPTURED, GOLDEN = VECTORS["captured"], VECTORS["golden"]
NACK = bytes.fromhex(GOLDEN["content"])


@pytest.mark.parametrize("data", CAPTURED["sealed"])
def test_a_captured_datagram_decrypts_and_encrypts_back_to_the_same_bytes(data):
    data = bytes.fromhex(data)
    one = sealer(bytes.fromhex(CAPTURED["key"]), entropy=lambda size: data[1 : 1 + size])
    (plain,), outgoing, trouble = one.open(data, A, 0.0)
    assert (outgoing, trouble, one.counts) == ([], None, {})
    assert sealed_by(one, plain) == data
    assert one.overhead == len(data) - len(plain) == 29


@pytest.mark.parametrize("vector", GOLDEN["messages"], ids=lambda each: each["kind"])
def test_packets_and_streams_match_the_golden_vectors(vector):
    key, label = bytes.fromhex(GOLDEN["key"]), vector["label"].encode()
    sealed = bytes.fromhex(vector["sealed"])
    if vector["kind"] == "stream frame":
        opener = MemberlistStreamSealer(Keyring([key]), accepted=False, entropy=bytes)
        assert opener.outgoing + opener.seal(NACK) == sealed
        assert MemberlistStreamSealer(Keyring([key]), accepted=True).feed_untrusted(sealed) == NACK
        return
    one = sealer(key, label=label, entropy=bytes)
    sealed = (bytes((0xF4, len(label))) + label if label else b"") + sealed
    assert one.open(sealed, A, 0.0).packets == [NACK]
    if vector["kind"] == "packet":  # we never produce version 0
        assert sealed_by(one, NACK) == sealed


# -- labels and keys --------------------------------------------------------------------


@pytest.mark.long
@given(st.sampled_from(KEYS), LABELS, st.binary(max_size=1400))
def test_packets_decrypt_in_both_versions_and_replays_are_accepted(key, label, data):
    """The format has no replay protection, which is a documented limitation."""
    one, other = sealer(key, label=label), sealer(key, label=label)
    sealed = sealed_by(one, data)
    assert len(sealed) == len(data) + one.overhead
    assert sealed.startswith(label_header(label))
    for each in (sealed, sealed, label_header(label) + version_0(key, padded(data), label)):
        assert other.open(each, A, 0.0) == Opened([data], [])
    assert not other.counts


def test_each_packet_has_its_own_nonce():
    one = sealer()
    assert len({sealed_by(one, b"same")[1:13] for _ in range(1000)}) == 1000


@pytest.mark.parametrize(
    ("ours", "theirs"), [(b"a", b"b"), (b"", b"b"), (b"a", b""), (b"a", b"aa")]
)
def test_a_packet_with_a_different_label_is_dropped_and_reported(ours, theirs):
    one = sealer(label=ours)
    found = one.open(sealed_by(sealer(label=theirs), b"data"), A, 0.0)
    assert found == Opened([], [], Trouble.OTHER_LABEL)
    assert one.counts == {"other_label": 1}


@pytest.mark.parametrize("ours", [b"ours", b""])
def test_the_label_is_authenticated_not_just_compared(ours):
    bare = sealed_by(sealer(label=b"theirs"), b"data").removeprefix(label_header(b"theirs"))
    found = sealer(label=ours).open(label_header(ours) + bare, A, 0.0)
    assert (found.packets, found.outgoing) == ([], [])


def test_all_keys_decrypt_and_the_primary_encrypts_during_a_rotation():
    old, new = KEYS[0], KEYS[2]
    ring = Keyring([old])
    one = MemberlistSealer(ring)
    peer_old, peer_new = sealer(old), sealer(new)
    sealed_old, sealed_new = sealed_by(peer_old, b"old"), sealed_by(peer_new, b"new")
    assert not one.open(sealed_new, A, 0.0).packets
    ring.install(new)
    assert one.open(sealed_new, A, 0.0).packets == [b"new"]
    assert one.open(sealed_old, A, 0.0).packets == [b"old"]
    assert peer_old.open(sealed_by(one, b"mine"), A, 0.0).packets == [b"mine"]
    ring.use(new)
    assert peer_new.open(sealed_by(one, b"mine"), A, 0.0).packets == [b"mine"]
    ring.remove(old, grace=None)
    assert not one.open(sealed_old, A, 0.0).packets, (
        "a removed key must not decrypt, even in its grace period"
    )


def test_keys_are_tried_in_order_and_at_most_once_each(monkeypatch):
    tried = []

    class Counting:
        def __init__(self, secret):
            self.inner, self.number = AESGCM(secret), secret[0]

        def decrypt(self, *data):
            tried.append(self.number)
            return self.inner.decrypt(*data)

    monkeypatch.setattr(memberlist_cipher, "AESGCM", Counting)
    keys = [bytes((number,)) * 16 for number in range(KEYS_MAX)]
    one = sealer(*keys)
    third = b"\x01" + bytes(12) + AESGCM(keys[2]).encrypt(bytes(12), b"data", b"")
    assert one.open(third, A, 0.0).packets == [b"data"]
    assert tried == [0, 1, 2]
    tried.clear()
    unknown = b"\x01" + bytes(100)
    assert one.open(unknown, A, 0.0) == Opened([], [], Trouble.UNKNOWN_KEY)
    assert one.counts == {"unknown_key": 1}
    assert tried == list(range(KEYS_MAX))
    tried.clear()
    for junk in (b"\x02" + bytes(100), b"\x01" + bytes(27), bytes(44), b"\xf4\x01a" + bytes(99)):
        one.open(junk, A, 0.0)
    assert not tried, "a malformed packet must not cause a decryption attempt"


def test_deterministic_encryption_derives_distinct_nonces_without_entropy():
    def entropy(size):
        raise AssertionError("deterministic encryption must not use a random nonce")

    cipher = MemberlistCipher(Keyring(KEYS), entropy=entropy)
    first = cipher.seal_deterministic(b"no", b"label")
    assert first == cipher.seal_deterministic(b"no", b"label")
    assert cipher.open_untrusted(first, b"label") == b"no"
    pairs = [(b"no", b"label"), (b"no", b"lab"), (b"yes", b"label"), (b"nol", b"abel")]
    nonces = {cipher.seal_deterministic(*pair)[1:13] for pair in pairs}
    assert len(nonces) == 4, "reusing a nonce for different inputs leaks the authentication key"


# -- unencrypted peers -----------------------------------------------------------------


@pytest.mark.parametrize("label", [b"", b"lab"])
@pytest.mark.parametrize(
    "plain",
    [*CAPTURED["messages"], "0082a44e6f6465a162a55365714e6f2a", "830102", "0c000000000282"],
)
def test_plaintext_is_reported_as_unencrypted_unless_its_label_differs(label, plain):
    one, plain = sealer(label=label), bytes.fromhex(plain)
    assert one.open(label_header(label) + plain, A, 0.0) == Opened([], [], Trouble.UNSEALED)
    assert one.counts == {"unsealed": 1}
    if label:
        for other in (plain, label_header(b"bal") + plain):
            assert one.open(other, A, 0.0).trouble is Trouble.OTHER_LABEL


# -- garbage ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    "content",
    [bytes(16), b"\x11" * 32, b"x" * 14 + b"\x01\x02", b"x" * 15 + b"\xff", b"x" * 16 + b"\x01"],
    ids=["zero", "more than a block", "uneven", "out of range", "no whole blocks"],
)
def test_wrong_padding_is_dropped_and_counted(content):
    one = sealer()
    assert one.open(version_0(KEYS[0], content), A, 0.0) == Opened([], [])
    assert one.counts == {"padding": 1}


@pytest.mark.long
@given(st.binary(max_size=64) | st.binary(max_size=60).map(padded))
def test_changing_the_version_byte_at_most_strips_padding(data):
    """The version byte is not authenticated. This test bounds the effect of changing it."""
    sealed = sealed_by(sealer(), data)
    for packet in sealer().open(b"\x00" + sealed[1:], A, 0.0).packets:
        assert padded(packet) == data


@pytest.mark.long
@given(LABELS, st.binary(max_size=300), st.binary(max_size=3))
def test_garbage_is_dropped_without_raising_and_counted_once(label, data, head):
    for junk in (data, head + data, label_header(label) + head + data):
        one = sealer(*KEYS, label=label)
        packets, outgoing, _ = one.open(junk, A, 0.0)
        assert (packets, outgoing) == ([], [])
        assert sum(one.counts.values()) == 1


@pytest.mark.long
@given(LABELS, st.binary(max_size=100), st.data())
def test_a_truncated_extended_or_modified_packet_does_not_decrypt(label, data, draw):
    one = sealer(label=label)
    sealed = sealed_by(one, data)
    size = draw.draw(st.integers(0, len(sealed) - 1))
    version = len(label_header(label))
    index = draw.draw(st.integers(0, len(sealed) - 1).filter(lambda at: at != version))
    changed = bytearray(sealed)
    changed[index] ^= 1 << draw.draw(st.integers(0, 7))
    for broken in (sealed[:size], sealed + b"\0", bytes(changed)):
        assert one.open(broken, A, 0.0).packets == []
