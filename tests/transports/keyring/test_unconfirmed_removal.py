"""A key that a member has given up without word of its removal is not reported as removed."""

import pytest

from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring.store import KeyringStore

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)


def store_of(keyring):
    return KeyringStore(keyring, lambda: "")


@pytest.fixture
def keyring():
    """Provide a keyring that has lost its key by fetching a peer's keys."""
    keyring = Keyring([OLD])
    keyring.replace([NEW])
    return keyring


@pytest.mark.parametrize("line_end", ["\n", " "], ids=["lines", "joined"])
def test_it_is_not_reported_before_or_after_a_restart(keyring, tmp_path, line_end):
    path = tmp_path / "keys"
    keyring.save(path)
    path.write_text(path.read_text().replace("\n", line_end))
    for each in (keyring, Keyring.load(path)):
        assert each.list() == (NEW,)
        assert each.snapshot.former == (OLD.id,)
        assert store_of(each).removed() == {}


@pytest.mark.parametrize("is_installed_again", [False, True])
def test_it_is_reported_once_the_operator_removes_it(keyring, is_installed_again):
    if is_installed_again:
        keyring.install(OLD)
    store_of(keyring).remove(OLD.id, leaked=True)
    assert store_of(keyring).removed() == {OLD.id: 0.0}
