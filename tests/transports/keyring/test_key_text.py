"""Keys in text that a shell, a form or an editor has changed, and the ways a secret gets out."""

import pickle

import pytest

from tests.transports.encrypted_helpers import K1, K2
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring.file import _HEAD, lines_of
from trio_gossip_transports._keyring.key import looks_like_key
from trio_gossip_transports._keyring.store import KeyringStore

ONE = Key(K1).text
TWO = Key(K2).text


def test_quotes_and_a_byte_order_mark_around_a_key_are_ignored():
    for text in (f'"{ONE}"', f"' {ONE}'\n", f"\ufeff{ONE}"):
        assert Key.parse(text) == Key(K1)


def test_a_key_is_recognised_within_other_text():
    bare = ONE.rstrip("=")
    for text in (ONE, f"[{bare},x]", f"a {bare};", f"key:{ONE}.txt"):
        assert looks_like_key(text)
    for text in ("", "/etc/shop/keys", ONE[8:]):
        assert not looks_like_key(text)


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("# a\r\nb\rc\nd", ["# a", "b", "c", "d"]),
        (f"{ONE} # old", [f"{ONE} # old"]),
        (rf"# a\r\n{ONE}\n{TWO}", ["# a", ONE, TWO]),
        (f"{_HEAD} {ONE},{TWO}", [ONE, TWO]),
        (f"{_HEAD} {ONE} retired 5 {TWO} former 0a", [ONE, f"retired 5 {TWO}", "former 0a"]),
        ("# only a comment\n", ["# only a comment"]),
    ],
    ids=["breaks", "one line", "escaped breaks", "joined", "joined with history", "comment"],
)
def test_lines_that_were_joined_are_split_again(text, lines):
    assert lines_of(text) == lines


def test_a_key_after_a_comment_on_a_joined_line_is_not_used():
    with pytest.raises(ValueError, match="restore the line breaks"):
        lines_of(f"{_HEAD} {ONE} # leaked: {TWO}")


def test_a_key_cannot_be_pickled():
    with pytest.raises(TypeError, match="cannot be pickled"):
        pickle.dumps(Key(K1))


def test_the_store_lists_secrets_with_the_primary_first():
    ring = Keyring([K1, K2])
    store = KeyringStore(ring, lambda: "")
    ring.use(K2)
    assert store.secrets() == (K2, K1)


def test_a_subkey_has_the_size_of_its_key_unless_another_is_given():
    key = Key(bytes(16))
    assert [len(key.derive(b"a", size)) for size in (None, 1, 32)] == [16, 1, 32]
    with pytest.raises(ValueError, match="from 1 to 32"):
        key.derive(b"a", 0)
