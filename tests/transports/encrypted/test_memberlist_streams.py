"""Tests of memberlist's stream encryption.

They cover frames, labels, the lack of an end marker, unencrypted peers, bombs and garbage.
"""

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given
from hypothesis import strategies as st

from trio_gossip_transports import Keyring
from trio_gossip_transports._encrypted.sealing import memberlist_streams
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import label_header
from trio_gossip_transports._encrypted.sealing.memberlist_streams import (
    FRAME_BYTES_MAX,
    MemberlistStreamSealer,
    PlainStreamError,
)
from trio_gossip_transports._encrypted.sealing.streams import SealedStreamError

KEY, OTHER = b"k" * 16, b"o" * 32
LABELS = st.binary(max_size=255)


def end(*keys, label=b"", accepted=True, accepts_plain=False):
    ring = Keyring(keys or [KEY])
    return MemberlistStreamSealer(ring, label, accepted=accepted, accepts_plain=accepts_plain)


def opener(*keys, label=b""):
    return end(*keys, label=label, accepted=False)


def frame(content, *, version=1):
    head = b"\x0a" + (len(content) + 29).to_bytes(4, "big")
    return head + bytes((version,)) + bytes(12) + AESGCM(KEY).encrypt(bytes(12), content, head)


def assert_rejected(one, data, pattern):
    """Assert that ``data`` is rejected and that the error is permanent."""
    with pytest.raises(SealedStreamError, match=pattern) as caught:
        one.feed_untrusted(data)
    assert not one.may_end_here
    with pytest.raises(SealedStreamError, match=pattern):
        one.feed_untrusted(frame(b"data"))
    return caught.value


@pytest.mark.long
@given(LABELS, st.lists(st.binary(max_size=200), max_size=5), st.lists(st.integers(0, 99)))
def test_content_round_trips_in_both_directions_in_any_chunking(label, contents, sizes):
    ours, theirs = opener(label=label), end(label=label)
    assert ours.can_seal is True
    assert theirs.can_seal is True
    assert (ours.outgoing, theirs.outgoing) == (label_header(label), b"")
    for one, other, first in ((ours, theirs, ours.outgoing), (theirs, ours, b"")):
        data, content = first + b"".join(one.seal(each) for each in contents), b""
        for size in [*sizes, len(data)]:
            content += other.feed_untrusted(data[:size])
            data = data[size:]
        assert content == b"".join(contents)
        assert other.ready == any(contents)


def test_content_is_split_into_frames_only_above_the_frame_limit(monkeypatch):
    assert FRAME_BYTES_MAX >= 1 << 20
    monkeypatch.setattr(memberlist_streams, "FRAME_BYTES_MAX", 100)
    one = opener()
    assert [len(one.seal(bytes(size))) for size in (0, 1, 100, 101)] == [0, 35, 134, 134 + 35]
    assert end().feed_untrusted(one.seal(bytes(250))) == bytes(250)


def test_a_stream_may_end_between_frames_only():
    ours, theirs = opener(label=b"lab"), end(label=b"lab")
    assert ours.end() == b""
    data = ours.outgoing + ours.seal(b"one") + ours.seal(b"two")
    ends = {0, 5, 5 + 37, 5 + 74}
    for size in range(len(data)):
        assert theirs.may_end_here == (size in ends), size
        theirs.feed_untrusted(data[size : size + 1])
    assert theirs.may_end_here
    assert not theirs.ended


def test_reordered_replayed_and_reflected_frames_are_not_detected():
    """Frames have no sequence number or direction, which is a documented limitation."""
    ours, theirs = opener(), end()
    one, two = ours.seal(b"one"), ours.seal(b"two")
    assert theirs.feed_untrusted(two + one + one) == b"twooneone"
    assert ours.feed_untrusted(one) == b"one"


def test_all_keys_decrypt_and_the_primary_key_encrypts():
    ring = Keyring([KEY])
    one = MemberlistStreamSealer(ring, accepted=True)
    assert one.feed_untrusted(opener(KEY).seal(b"a")) == b"a"
    ring.install(OTHER)
    ring.use(OTHER)
    assert one.feed_untrusted(opener(OTHER).seal(b"b") + opener(KEY).seal(b"c")) == b"bc"
    assert opener(OTHER).feed_untrusted(one.seal(b"d")) == b"d"


# -- incompatible peers ----------------------------------------------------------------


def test_a_key_mismatch_is_reported_on_both_sides():
    ours, theirs = opener(KEY), end(OTHER)
    assert_rejected(theirs, ours.seal(b"data"), "not on our keyring")
    assert_rejected(ours, theirs.outgoing, "not on our keyring")
    assert ours.outgoing == b"", "the opener must not respond to a refusal"


@pytest.mark.parametrize(
    ("ours", "theirs"), [(b"a", b"b"), (b"a", b""), (b"", b"b"), (b"a", b"ab")]
)
def test_a_label_mismatch_is_reported_on_both_sides(ours, theirs):
    one, other = opener(label=ours), end(label=theirs)
    assert_rejected(other, one.outgoing + one.seal(b"data"), "different label")
    assert_rejected(one, other.outgoing, "different label")
    bound = label_header(theirs) + one.seal(b"data")  # authenticated, not just compared
    assert_rejected(end(label=theirs), bound, "different label")


def test_the_refusal_is_memberlists_error_message_and_always_the_same():
    refusals = set()
    for junk in (b"\x00junk", b"\x0a\xff\xff\xff\xff", b"\xf4\x01a"):
        one = end()
        assert_rejected(one, junk, "^(does|announced|has)")
        refusals.add(one.outgoing)
    (refusal,) = refusals
    assert opener().feed_untrusted(refusal) == b"\x0d\x81\xa5Error\xb7cannot open this stream"


PLAIN = b"\x06\x83"


@pytest.mark.parametrize("label", [b"", b"lab"])
def test_plaintext_is_accepted_only_on_inbound_streams_and_if_allowed(label):
    header = label_header(label)
    assert_rejected(end(label=label), header + PLAIN, "does not encrypt")
    dialled = end(label=label, accepted=False, accepts_plain=True)
    assert dialled.can_seal
    assert not isinstance(assert_rejected(dialled, PLAIN, "does not encrypt"), PlainStreamError)
    one = end(label=label, accepts_plain=True)
    for at in range(len(header)):
        assert one.feed_untrusted(header[at : at + 1]) == b""
        assert not one.can_seal, "encrypting must wait until the peer is known to encrypt"
    with pytest.raises(PlainStreamError) as caught:
        one.feed_untrusted(PLAIN)
    assert caught.value.content == PLAIN
    assert one.outgoing == b""


def test_an_encrypting_peer_stays_encrypted_when_plaintext_is_allowed():
    one = end(accepts_plain=True)
    assert not one.can_seal
    data = opener().seal(b"data")
    one.feed_untrusted(data[:1])
    assert one.can_seal
    assert one.feed_untrusted(data[1:]) == b"data"
    assert_rejected(one, PLAIN, "not an encrypted frame")


# -- garbage ----------------------------------------------------------------------------


@pytest.mark.parametrize("size", [0, 29, FRAME_BYTES_MAX + 46, 0xFFFFFFFF])
def test_an_impossible_length_is_refused_as_soon_as_it_is_announced(size):
    assert_rejected(end(), b"\x0a" + size.to_bytes(4, "big"), "impossible length")


def test_announcing_a_large_frame_allocates_no_memory():
    one = end()
    assert one.feed_untrusted(b"\x0a" + FRAME_BYTES_MAX.to_bytes(4, "big") + bytes(100)) == b""
    assert one._buffer.__sizeof__() < 1000


def test_version_0_frames_decrypt_only_if_padded_and_not_empty():
    assert end().feed_untrusted(frame(b"data" + b"\x0c" * 12, version=0)) == b"data"
    assert_rejected(end(), frame(bytes(16), version=0), "padding")
    assert_rejected(end(), frame(b"\x10" * 16, version=0), "empty")
    for version in (2, 255):
        assert_rejected(end(), frame(b"data", version=version), "unknown encryption version")


def test_a_bad_frame_after_a_valid_one_is_reported_as_damaged():
    one = end()
    one.feed_untrusted(frame(b"data"))
    assert_rejected(one, frame(b"data")[:-1] + b"\0", "forged or damaged")
    assert one.outgoing == b""


@pytest.mark.long
@given(LABELS, st.booleans(), st.booleans(), st.lists(st.binary(max_size=99), max_size=5))
def test_garbage_yields_no_content_and_raises_only_stream_errors(
    label, accepted, accepts_plain, chunks
):
    for head in (b"", label_header(label), label_header(label) + b"\x0a\0\0"):
        one = end(label=label, accepted=accepted, accepts_plain=accepts_plain)
        try:
            for chunk in (head, *chunks):
                assert one.feed_untrusted(chunk) == b""
        except PlainStreamError:
            assert accepts_plain is True
            assert accepted is True
        except SealedStreamError:
            assert not one.may_end_here


@pytest.mark.long
@given(st.binary(min_size=1, max_size=50), st.data())
def test_an_altered_frame_never_decrypts(content, draw):
    data = bytearray(frame(content))
    index = draw.draw(st.integers(0, len(data) - 1).filter(lambda at: at != 5))
    data[index] ^= 1 << draw.draw(st.integers(0, 7))
    one = end()
    try:
        assert one.feed_untrusted(bytes(data)) == b""
    except SealedStreamError:
        return
    assert not one.may_end_here, "the stream must wait for the rest of the longer frame"
