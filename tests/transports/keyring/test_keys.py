"""Tests of keys and keyrings: validation, display and remote changes."""

import copy
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.transports.encrypted_helpers import K1, K2, K3, sealing
from tests.transports.tls_helpers import named
from trio_gossip_transports import Key, Keyring, KeyringError, MemoryNetwork, TLSTransport
from trio_gossip_transports._keyring.keyring import HANDOVER_SECONDS, KEYS_MAX, RETIRED_MAX
from trio_gossip_transports._keyring.store import KeyringStore

ID1, ID2, ID3 = (Key(each).id for each in (K1, K2, K3))
MANY = [bytes([number]) * 16 for number in range(10, 10 + KEYS_MAX)]

# -- keys -------------------------------------------------------------------------------


@pytest.mark.parametrize("size", [16, 24, 32])
def test_a_key_round_trips_through_text(size):
    key = Key.generate(size)
    assert Key.parse(key.text) == key == Key(key.secret)
    assert Key.parse(f"  {key.text.rstrip('=')}\n") == key
    assert len(key.id) == 4
    assert Key.generate(size) != key


@given(st.text() | st.binary().map(lambda data: data.decode("latin-1")))
def test_parsing_gives_a_key_or_an_error_that_omits_the_input(text):
    try:
        key = Key.parse(text)
    except ValueError as error:
        message, cause = str(error), error.__cause__
    else:
        assert len(key.secret) in (16, 24, 32)
        return
    assert re.fullmatch(r"a key must (be base64 of|have) 16, 24 or 32 bytes(, not \d+)?", message)
    assert cause is None


def test_a_key_of_the_wrong_length_or_type_is_rejected():
    for size in (0, 1, 15, 17, 31, 33, 64):
        with pytest.raises(ValueError, match=f"not {size}$"):
            Key(bytes(size))
    for wrong in ("x" * 32, bytearray(32), 32, None):
        with pytest.raises(TypeError, match="a key must be bytes"):
            Key(wrong)
    with pytest.raises(ValueError, match="not 20"):
        Key.generate(20)


def test_a_key_is_immutable_and_its_repr_omits_the_secret():
    key = Key(K1)
    assert repr(key) == str(key) == f"<Key {key.fingerprint}, 256 bits>"
    assert copy.copy(key) is copy.deepcopy(key) is key
    with pytest.raises(AttributeError, match="is immutable"):
        key.id = b"else"
    with pytest.raises(AttributeError, match="is immutable"):
        del key.id
    assert {key: 1}[Key(K1)] == 1
    assert key != "else"


def test_derived_keys_differ_by_purpose_and_by_key():
    found = {Key(secret).derive(purpose) for secret in (K1, K2) for purpose in (b"a", b"b")}
    assert len(found) == 4
    assert {len(each) for each in found} == {32}
    with pytest.raises(ValueError, match="from 1 to 32"):
        Key(K1).derive(b"a", 33)


# -- keyrings ---------------------------------------------------------------------------


def test_changing_a_keyring_does_not_affect_earlier_snapshots():
    ring = Keyring([K1, Key(K1).text])
    before = ring.snapshot
    for _ in range(2):
        ring.install(K2)
        assert ring.list() == (Key(K1), Key(K2))
    ring.use(K2)
    assert ring.list() == (Key(K2), Key(K1))
    assert ring.snapshot.primary == Key(K2)
    ring.remove(K1)
    assert ring.list() == (Key(K2),)
    assert before.keys == (Key(K1),)
    assert (before.find(ID2), ring.snapshot.find(ID2)) == (None, Key(K2))


@pytest.mark.parametrize(
    ("change", "pattern"),
    [
        (lambda ring: ring.use(K3), f"key {ID3.hex()} is not installed"),
        (lambda ring: ring.remove(K3), f"key {ID3.hex()} is not installed"),
        (lambda ring: ring.remove(K1), "use another one first"),
        (lambda ring: ring.install(b"short"), "not 5"),
        (lambda ring: ring.install("no base64!"), "base64"),
        (lambda ring: ring.replace([]), "at least one"),
        (lambda ring: ring.replace(map(Key, [K1, *MANY])), "at most 8"),
    ],
)
def test_an_invalid_change_raises_and_leaves_the_keyring_unchanged(change, pattern):
    ring = Keyring([K1, K2])
    before = ring.snapshot
    with pytest.raises(KeyringError, match=pattern):
        change(ring)
    assert ring.snapshot is before


def test_a_keyring_rejects_a_ninth_key_and_invalid_arguments():
    ring = Keyring(MANY)
    with pytest.raises(KeyringError, match="full"):
        ring.install(K1)
    ring.install(MANY[0])
    for wrong in (K1, "text", Key(K1)):
        with pytest.raises(TypeError, match="list of keys"):
            Keyring(wrong)
    with pytest.raises(KeyringError, match="grace"):
        Keyring([K1], grace=-1.0)


# -- removed keys -----------------------------------------------------------------------


def test_a_removed_key_is_kept_exactly_for_its_grace_period():
    now = [0.0]
    ring = Keyring([K1, K2, K3], grace=10.0, clock=lambda: now[0])
    ring.remove(K2, grace=None)
    ring.remove(K3, grace=0.0)
    assert ring.snapshot.find(ID2) is None
    assert (ring.find_retired(ID2), ring.find_retired(ID3)) == (Key(K2), None)
    now[0] = 10.0
    assert ring.find_retired(ID2) is None


def test_a_reinstalled_key_is_not_retired_and_retired_keys_are_bounded():
    ring = Keyring([K1, K2])
    ring.remove(K2, grace=None)
    ring.install(K2)
    assert ring.find_retired(ID2) is None
    for number in range(100, 100 + 3 * RETIRED_MAX):
        ring.install(bytes([number]) * 16)
        ring.remove(bytes([number]) * 16, grace=None)
    assert len(ring.snapshot.retired) == RETIRED_MAX


def test_replace_retires_only_the_old_primary_key_for_the_handover_period():
    now = [100.0]
    ring = Keyring([K1, K3], clock=lambda: now[0])
    ring.replace([K2])
    assert ring.list() == (Key(K2),)
    assert ring.find_retired(ID1) == Key(K1)
    assert ring.find_retired(ID3) is None, "only the old primary key may be retired"
    now[0] += HANDOVER_SECONDS
    assert ring.find_retired(ID1) is None


@pytest.mark.parametrize(("keys", "grace"), [([K2, K1], 10.0), ([K2], 0.0)])
def test_replace_retires_no_key_that_stays_installed_or_has_no_grace(keys, grace):
    ring = Keyring([K1], grace=grace)
    ring.replace(keys)
    assert ring.find_retired(ID1) is None


# -- remote changes --------------------------------------------------------------------


def store_of(ring):
    return KeyringStore(ring, lambda: "")


def test_the_store_uses_and_removes_keys_by_id():
    ring = Keyring([K1])
    store = store_of(ring)
    assert store.identify(K2) == ID2
    for _ in range(2):
        store.install(K2)
        assert store.ids() == (ID1, ID2)
    store.use(ID2)
    assert ring.list() == (Key(K2), Key(K1))
    for _ in range(2):
        store.remove(ID1, leaked=False)
        assert store.ids() == (ID2,)
    assert ring.find_retired(ID1) == Key(K1)


@pytest.mark.parametrize("leaked", [(True,), (False, True), (True, True)])
def test_removing_a_key_as_leaked_ends_its_grace_period(leaked):
    ring = Keyring([K2, K1, K3])
    store = store_of(ring)
    store.remove(ID3, leaked=False)
    for each in leaked:
        store.remove(ID1, leaked=each)
    assert (ring.find_retired(ID1), ring.find_retired(ID3)) == (None, Key(K3))


def test_invalid_store_operations_raise_and_the_repr_omits_the_key():
    store, full = store_of(Keyring([K1])), store_of(Keyring(MANY))
    store.check_install(ID2)
    full.check_install(full.ids()[3])
    for call, pattern in (
        (lambda: store.identify(b"short"), "16, 24 or 32 bytes, not 5"),
        (lambda: store.use(ID2), f"key {ID2.hex()} is not installed"),
        (lambda: store.remove(ID1, leaked=True), "primary key cannot be removed"),
        (lambda: full.check_install(ID1), "its keyring is full: 8 keys"),
        (lambda: full.install(K1), "full"),
    ):
        with pytest.raises(ValueError, match=pattern):
            call()
    assert Key(K1).text not in repr(store)


@pytest.mark.long
async def test_transports_expose_the_keyring_of_the_encrypting_layer():
    network = MemoryNetwork()
    transport = sealing(network, "a")
    assert transport.keyring is transport.keyring
    transport.keyring.install(K2)
    assert transport.keyring.ids() == (ID1, ID2)
    async with TLSTransport(transport, *named("a")) as outer:
        assert outer.keyring is transport.keyring
    async with TLSTransport(network.transport("b"), *named("b")) as plain:
        assert plain.keyring is None


@pytest.mark.parametrize("switch", ["send_plain", "accept_plain"])
def test_remote_key_changes_are_disallowed_while_plaintext_is_enabled(switch):
    transport = sealing(MemoryNetwork(), "a", **{switch: True})
    assert transport.keyring.fault() == "it still sends or accepts unencrypted data"
    setattr(transport, switch, False)
    assert transport.keyring.fault() == ""


def test_two_keys_with_one_id_never_share_a_keyring():
    twin = Key(K2)
    object.__setattr__(twin, "id", ID1)
    with pytest.raises(KeyringError, match="have the same id"):
        Keyring([K1, twin])
    with pytest.raises(KeyringError, match="has the same id"):
        Keyring([K1]).install(twin)
