"""Autosave of a key file behind a symbolic link."""

import errno

import pytest

from trio_gossip import Key, Keyring
from trio_gossip_transports._keyring import file
from trio_gossip_transports._keyring.file import read_keys
from trio_gossip_transports._keyring.store import KeyringStore

OLD = Key(bytes(range(32)))
NEW = Key(bytes(range(1, 33)))


@pytest.fixture
def target(tmp_path):
    path = tmp_path.resolve() / "target"
    Keyring([OLD]).save(path)
    return path


@pytest.fixture
def link(target):
    path = target.with_name("link")
    path.symlink_to(target.name)
    return path


def rotate(keyring):
    """Replace the old key, and return the warning for the report."""
    store = KeyringStore(keyring, lambda: "")
    store.install(NEW.secret)
    store.use(NEW.id)
    store.remove(OLD.id, leaked=True)
    return store.warning()


def refuse_writes(monkeypatch, *paths):
    write = file.write_atomically

    def refusing(path, *arguments):
        if path in paths:
            raise OSError(errno.EROFS, "Read-only file system")
        write(path, *arguments)

    monkeypatch.setattr(file, "write_atomically", refusing)


def test_a_rotation_reaches_the_target(link, target):
    assert rotate(Keyring.load(link, autosave=True)) == ""
    assert link.is_symlink()
    assert read_keys(target) == [NEW]


@pytest.mark.parametrize("fault", ["repointed", "replaced", "read-only"])
def test_a_target_that_is_left_behind_is_reported(link, target, fault, monkeypatch, caplog):
    keyring = Keyring.load(link, autosave=True)
    other = target.with_name("other")
    Keyring([OLD]).save(other)
    if fault == "repointed":
        link.unlink()
        link.symlink_to(other)
    elif fault == "replaced":
        keyring.save(link)
    else:
        refuse_writes(monkeypatch, target)
    assert "keeps the old keys" in rotate(keyring)
    assert caplog.text.count("keeps the old keys") == 1
    assert read_keys(link) == [NEW]
    assert read_keys(target) == read_keys(other) == [OLD]


def test_if_nothing_can_be_written_the_retry_reaches_the_target(link, target, monkeypatch):
    keyring = Keyring.load(link, autosave=True)
    with monkeypatch.context() as patch:
        refuse_writes(patch, link, target)
        rotate(keyring)
    assert keyring.unsaved
    keyring.save_again()
    assert read_keys(target) == [NEW]


def test_a_plain_file_gets_no_warning(target):
    assert rotate(Keyring.load(target, autosave=True)) == ""


def test_restoring_the_link_ends_the_warning(link, target):
    keyring = Keyring.load(link, autosave=True)
    link.unlink()
    keyring.install(NEW)
    assert keyring.link_warning
    link.unlink()
    link.symlink_to(target)
    assert rotate(keyring) == ""
    assert read_keys(target) == [NEW]
