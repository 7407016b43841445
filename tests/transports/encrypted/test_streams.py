"""Tests of native stream records: prefaces, per-direction keys and tamper resistance."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.transports.encrypted_helpers import K1, K2, K3, rotated, switched
from trio_gossip._model.refusals import is_locked_out
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._encrypted.sealing.streams import (
    ACCEPTOR,
    OPENER,
    PREFACE_BYTES,
    RECORD_BYTES_MAX,
    REFUSAL,
    NewKeyringError,
    SealedStreamError,
    StreamSealer,
)

ID1, ID2 = Key(K1).id, Key(K2).id


def take_outgoing(sealer):
    data, sealer.outgoing = sealer.outgoing, b""
    return data


def ends(*, ours=(K1,), theirs=(K1,), label=b""):
    """Return an opener and an acceptor before their handshake, given keys or keyrings."""
    ours, theirs = (keys if isinstance(keys, Keyring) else Keyring(keys) for keys in (ours, theirs))
    opener = StreamSealer(ours, label, accepted=False)
    return opener, StreamSealer(theirs, label, accepted=True)


def established(**options):
    """Return an opener and an acceptor that have completed their handshake."""
    opener, acceptor = ends(**options)
    assert acceptor.feed_untrusted(take_outgoing(opener)) == b""
    assert opener.feed_untrusted(take_outgoing(acceptor)) == b""
    assert opener.can_seal is True
    assert acceptor.can_seal is True
    assert opener.ready is True
    assert acceptor.ready is False
    return opener, acceptor


def assert_rejected(sealer, data, pattern):
    """Assert that ``data`` is rejected permanently, with a message that gives the reason."""
    with pytest.raises(SealedStreamError, match=pattern) as caught:
        sealer.feed_untrusted(data)
    assert "\n" not in str(caught.value)
    assert not sealer.can_seal
    with pytest.raises(SealedStreamError) as again:
        sealer.feed_untrusted(b"more")
    assert again.value is caught.value
    return caught.value


@pytest.mark.parametrize("step", [1, 3, 10_000])
def test_content_round_trips_in_both_directions_in_chunks_of_any_size(step):
    def feed(sealer, data):
        chunks = [data[at : at + step] for at in range(0, len(data), step)]
        return b"".join(sealer.feed_untrusted(each) for each in chunks)

    opener, acceptor = ends(label=b"label")
    acceptor.feed_untrusted(take_outgoing(opener))
    response = take_outgoing(acceptor) + acceptor.seal(b"early words")
    assert b"early words" not in response
    assert feed(opener, response) == b"early words"
    long = b"question" * (100 if step < 10 else RECORD_BYTES_MAX // 4 + 1)
    assert feed(acceptor, opener.seal(long) + opener.end()) == long
    assert acceptor.ended is True
    assert opener.ended is False
    assert_rejected(acceptor, opener.seal(b"x"), "sent data after its end record")


def test_the_opener_encrypts_nothing_before_the_peer_is_authenticated():
    opener, acceptor = ends()
    acceptor.feed_untrusted(take_outgoing(opener))
    opener.feed_untrusted(take_outgoing(acceptor)[:PREFACE_BYTES])
    assert not opener.can_seal
    with pytest.raises(AssertionError):
        ends()[0].seal(b"x")


# -- tampering -------------------------------------------------------------------------

FORGED = "forged, repeated or damaged"
NO_KEY = "different label, or does not hold the key that it names"


def test_an_altered_byte_anywhere_breaks_the_stream():
    def altered(data, index):
        return data[:index] + bytes((data[index] ^ 1,)) + data[index + 1 :]

    for index in range(PREFACE_BYTES):
        opener, acceptor = ends()
        with pytest.raises(SealedStreamError):  # noqa: PT012  # at one end or the other
            acceptor.feed_untrusted(altered(take_outgoing(opener), index))
            opener.feed_untrusted(take_outgoing(acceptor))
    for index in range(len(established()[0].seal(b"content"))):
        opener, acceptor = established()
        acceptor.feed_untrusted(opener.seal(b"proof"))
        data = altered(opener.seal(b"content"), index)
        with pytest.raises(SealedStreamError, match=f"{FORGED}|impossible length"):
            acceptor.feed_untrusted(data + bytes(70_000))


@pytest.mark.parametrize("order", [(1, 2), (1, 0), (0, 0), (0, 2)])
def test_records_that_are_left_out_swapped_or_repeated_break_the_stream(order):
    opener, acceptor = established()
    acceptor.feed_untrusted(opener.seal(b"proof"))
    records = [opener.seal(content) for content in (b"1", b"2", b"3")]
    assert_rejected(acceptor, b"".join(records[number] for number in order), FORGED)


def test_replayed_and_reflected_data_is_rejected_at_both_ends():
    opener, acceptor = ends()
    hello = take_outgoing(opener)
    assert_rejected(ends()[0], hello, "does not encrypt")
    acceptor.feed_untrusted(hello)
    response = take_outgoing(acceptor)
    opener.feed_untrusted(response)
    _, later = ends()
    later.feed_untrusted(hello)
    assert_rejected(later, opener.seal(b"pay 100"), NO_KEY)
    assert take_outgoing(later)[-6:-4] == bytes((REFUSAL, 2))
    assert_rejected(ends()[0], response, NO_KEY)
    assert_rejected(opener, opener.seal(b"x"), FORGED)  # reflected to its sender
    assert_rejected(acceptor, response[PREFACE_BYTES:], NO_KEY)


@pytest.mark.parametrize("size", [0, 1, 16, RECORD_BYTES_MAX + 18, 2**32 - 1])
def test_an_impossible_length_is_rejected_before_the_record_arrives(size):
    _, acceptor = established()
    assert_rejected(acceptor, size.to_bytes(4, "big"), "impossible length")


# -- incompatible peers ----------------------------------------------------------------


def test_an_unknown_key_is_refused_with_the_id_of_the_primary_key():
    opener, acceptor = ends(ours=[K2])
    assert_rejected(acceptor, take_outgoing(opener), "key that is not on our keyring")
    refusal = take_outgoing(acceptor)
    assert refusal == bytes((REFUSAL, 1)) + ID1
    assert_rejected(opener, refusal, "does not know our key")


@pytest.mark.parametrize(
    ("change", "seconds", "expected"),
    [
        pytest.param(lambda ring: ring.remove(K1), 0, True, id="removed"),
        pytest.param(lambda ring: ring.remove(K1, grace=10), 10, True, id="past its grace"),
        pytest.param(lambda ring: ring.remove(K1, grace=10), 9, False, id="in its grace"),
        pytest.param(lambda ring: None, 0, False, id="former"),
        pytest.param(lambda ring: ring.replace([Key(K3)]), 10**6, False, id="unconfirmed"),
    ],
)
def test_a_refuser_is_locked_out_only_if_its_key_is_removed_for_good(change, seconds, expected):
    now = 0
    ring = Keyring([K1, K2], clock=lambda: now)
    ring.use(K2)
    change(ring)
    now += seconds
    opener, acceptor = ends(ours=ring)
    assert_rejected(acceptor, take_outgoing(opener), "not on our keyring")
    error = assert_rejected(opener, take_outgoing(acceptor), "does not know our key")
    assert is_locked_out(error) is expected


def test_a_refusal_that_repeats_our_key_locks_nobody_out_even_if_that_was_removed_meanwhile():
    ring = Keyring([K1])
    opener, _ = ends(ours=ring)
    rotated(ring, leaked=True)
    assert_rejected(opener, bytes((REFUSAL, 1)) + ID1, "does not know our key$")


def test_a_label_mismatch_fails_the_handshake():
    opener, acceptor = ends(label=b"one")[0], ends(label=b"other")[1]
    acceptor.feed_untrusted(take_outgoing(opener))
    assert_rejected(opener, take_outgoing(acceptor), NO_KEY)


@pytest.mark.parametrize(
    ("response", "pattern"),
    [
        (b"\0\0\0\5plain", "does not encrypt its streams"),
        (b"HTTP/1.1 400", "does not encrypt its streams"),
        (bytes((ACCEPTOR,)) + ID2 + bytes(16), "with a different key"),
        (bytes((REFUSAL, 99)) + bytes(4), "refuses the stream"),  # from a later version
    ],
)
def test_an_unexpected_handshake_response_is_rejected(response, pattern):
    opener, acceptor = ends()
    assert_rejected(opener, response, pattern)
    if pattern.startswith("does not encrypt"):
        assert_rejected(acceptor, response, pattern)
        assert take_outgoing(acceptor)[:2] == bytes((REFUSAL, 3))


# -- members that missed a rotation ----------------------------------------------------


def removed(grace=10.0):
    ring = Keyring([K2, K1, K3], grace=grace)
    ring.remove(K1, grace=None)
    return ring


def test_a_peer_that_dials_with_a_removed_key_is_blamed_once_the_grace_period_has_ended():
    ring = removed()
    opener, acceptor = ends(theirs=ring)
    acceptor.feed_untrusted(take_outgoing(opener))
    opener.feed_untrusted(take_outgoing(acceptor))
    ring.forget(ID1)
    with pytest.raises(SealedStreamError, match="still uses a key that was removed"):
        acceptor.feed_untrusted(take_outgoing(opener))
    assert acceptor.outgoing == b""


@pytest.mark.parametrize(
    ("theirs", "given_keys", "why"),
    [
        (removed, (K2, K3), "uses a removed key, and was sent the current keys"),
        # The member missed the new key's installation and returned before the old key's removal.
        (switched, (K2, K1), "lacks our primary key"),
    ],
)
def test_a_member_that_missed_a_rotation_gets_the_keys_after_proving_the_old_key(
    theirs, given_keys, why
):
    opener, acceptor = ends(theirs=theirs())
    acceptor.feed_untrusted(take_outgoing(opener))
    challenge = take_outgoing(acceptor)
    assert len(challenge) < 50, "no keys may be sent before the old key is proved"
    assert opener.feed_untrusted(challenge) == b""
    assert opener.ready is False
    assert opener.can_seal is False
    with pytest.raises(SealedStreamError, match=why):
        acceptor.feed_untrusted(take_outgoing(opener))
    assert not acceptor.can_seal
    with pytest.raises(NewKeyringError) as caught:
        opener.feed_untrusted(take_outgoing(acceptor))
    assert caught.value.keys == tuple(map(Key, given_keys))
    assert Key(K2).text not in f"{caught.value!r} {caught.value}"


@pytest.mark.parametrize("theirs", [removed, switched], ids=["removed", "in use"])
def test_a_peer_that_knows_only_the_id_of_an_old_key_gets_no_keys(theirs):
    _, acceptor = ends(theirs=theirs())
    acceptor.feed_untrusted(bytes((OPENER,)) + ID1 + bytes(16))
    take_outgoing(acceptor)
    assert_rejected(
        acceptor, (21 + 1).to_bytes(4, "big") + bytes(22), "does not hold the key that it names"
    )
    assert take_outgoing(acceptor) == bytes((REFUSAL, 2)) + ID1


def asked(theirs):
    """Return both ends after the opener has learned of a primary key that it lacks."""
    opener, acceptor = ends(theirs=theirs)
    acceptor.feed_untrusted(take_outgoing(opener))
    opener.feed_untrusted(take_outgoing(acceptor))
    return opener, acceptor


def test_a_peer_whose_configuration_dropped_our_primary_key_is_not_sent_it():
    opener, acceptor = asked(Keyring([K2, K1]))
    assert_rejected(acceptor, take_outgoing(opener), "missed no rotation")
    response = take_outgoing(acceptor)
    assert len(response) < 2 * 21 + len(K2), "two records without a key"
    assert_rejected(opener, response, "a key that our configuration does not list")


def test_keys_that_a_peer_sends_without_a_rotation_are_not_adopted():
    opener, acceptor = asked(Keyring([K2, K1]))
    keys = acceptor._ours.seal(b"\2", bytes([len(K2)]) + K2)
    assert_rejected(opener, keys, "a key that our configuration does not list")


def test_without_grace_a_removed_key_is_unknown():
    opener, acceptor = ends(theirs=removed(grace=0.0))
    assert_rejected(acceptor, take_outgoing(opener), "not on our keyring")


def test_peers_with_the_same_keys_but_different_primaries_connect_normally():
    opener, acceptor = established(ours=[K1, K2], theirs=[K2, K1])
    assert acceptor.feed_untrusted(opener.seal(b"between install and use")) == (
        b"between install and use"
    )
    assert opener.feed_untrusted(acceptor.seal(b"yes")) == b"yes"


@pytest.mark.parametrize(
    "theirs", [[K1], [K1, K2], Keyring([K2, K1], grace=0.0)], ids=["alone", "in use", "no grace"]
)
@pytest.mark.parametrize("kind", [b"\2", b"\3", b"\4", b"\5", b"\6"])
def test_an_acceptor_rejects_key_handover_records_on_a_normal_stream(theirs, kind):
    opener, acceptor = established(theirs=theirs)
    assert_rejected(acceptor, opener._ours.seal(kind, b""), "unknown kind")
    assert not take_outgoing(acceptor)


@pytest.mark.parametrize(
    ("kind", "content", "pattern"),
    [
        (b"\5", ID2, "unknown kind"),
        (b"\2", b"", "keyring"),
        (b"\2", b"\5abc", "keyring"),
        (b"\2", b"\20" + bytes(15), "keyring"),
    ],
)
def test_an_opener_rejects_malformed_records_from_the_acceptor(kind, content, pattern):
    opener, acceptor = established()
    assert_rejected(opener, acceptor._ours.seal(kind, content), pattern)


# -- anything ---------------------------------------------------------------------------


@pytest.mark.long
@settings(max_examples=400)
@given(st.booleans(), st.booleans(), st.lists(st.binary(max_size=60), max_size=6))
def test_arbitrary_bytes_yield_no_content_or_raise_sealed_stream_error(
    is_established, accepted, chunks
):
    sealer = (established() if is_established else ends())[accepted]
    for each in chunks:
        try:
            assert sealer.feed_untrusted(each) == b""
        except SealedStreamError:
            assert not sealer.can_seal
            return
        assert len(sealer._buffer) <= RECORD_BYTES_MAX + 100


@pytest.mark.long
@settings(max_examples=200)
@given(st.lists(st.tuples(st.sampled_from(b"\0\1\2\3\4"), st.binary(max_size=70)), max_size=8))
def test_authentic_records_yield_content_or_raise_sealed_stream_error(records):
    opener, acceptor = established()
    for source, target in ((opener, acceptor), (acceptor, opener)):
        for kind, content in records:
            record = source._ours.seal(bytes((kind,)), content)
            try:
                assert target.feed_untrusted(record) == (content if kind == 0 else b"")
            except SealedStreamError:
                break
