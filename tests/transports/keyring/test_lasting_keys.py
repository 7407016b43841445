"""A new key is installed only if a restart would keep it, in the file that was loaded."""

import errno
import os
from pathlib import Path

import pytest

from trio_gossip import Key, Keyring, KeyringError
from trio_gossip._bootstrap.options import values
from trio_gossip_transports._keyring import file
from trio_gossip_transports._keyring.file import read_keys
from trio_gossip_transports._keyring.store import KeyringStore

OLD = Key(b"o" * 32)
NEW = Key(b"n" * 32)


@pytest.fixture
def path(tmp_path):
    path = tmp_path.resolve() / "secret" / "keys"
    path.parent.mkdir()
    Keyring([OLD]).save(path)
    return path


def store_of(path):
    return KeyringStore(Keyring.load(path, autosave=True), lambda: "")


def refuse_writes(monkeypatch, folders, code=errno.EROFS):
    write = file.write_atomically

    def refusing(path, *arguments):
        if path.parent in folders:
            raise OSError(code, os.strerror(code))
        write(path, *arguments)

    monkeypatch.setattr(file, "write_atomically", refusing)


def refuse_links(monkeypatch, code):
    def link(_source, _name):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "link", link)


def test_a_key_file_stays_the_same_file_after_a_change_of_directory(path, tmp_path, monkeypatch):
    monkeypatch.chdir(path.parent)
    store = store_of("keys")
    monkeypatch.chdir(tmp_path)
    store.install(NEW.secret)
    assert read_keys(path) == [OLD, NEW]
    assert not Path("keys").exists()


def test_the_check_of_a_writable_file_passes_and_leaves_no_trace(path):
    before = path.stat().st_ino
    store_of(path).check_install(NEW.id)
    assert list(path.parent.iterdir()) == [path]
    assert path.stat().st_ino == before


@pytest.mark.parametrize("code", [errno.EROFS, errno.EACCES, errno.ENOSPC])
def test_no_key_is_installed_if_the_folder_cannot_be_written(path, monkeypatch, code):
    refuse_writes(monkeypatch, [path.parent], code)
    with pytest.raises(KeyringError, match=f"cannot write .*keys: {os.strerror(code)}"):
        store_of(path).check_install(NEW.id)


def test_no_key_is_installed_if_the_file_is_a_mount_point(path, monkeypatch):
    refuse_links(monkeypatch, errno.EXDEV)
    with pytest.raises(KeyringError, match="mount its folder instead"):
        store_of(path).check_install(NEW.id)


def test_a_file_system_without_hard_links_takes_a_key(path, monkeypatch):
    refuse_links(monkeypatch, errno.EPERM)
    store = store_of(path)
    store.check_install(NEW.id)
    store.install(NEW.secret)
    assert read_keys(path) == [OLD, NEW]


def test_a_link_takes_a_key_unless_neither_it_nor_its_target_can_be_replaced(path, monkeypatch):
    link = path.parent.parent / "link"
    link.symlink_to(path)
    store = store_of(link)
    for folder in (link.parent, path.parent):
        with monkeypatch.context() as patch:
            refuse_writes(patch, [folder])
            store.check_install(NEW.id)
    refuse_writes(monkeypatch, [link.parent, path.parent])
    with pytest.raises(KeyringError, match="cannot write"):
        store.check_install(NEW.id)


def test_no_key_is_installed_over_the_keys_of_a_variable():
    store = KeyringStore(values.keys(OLD.text), lambda: "")
    with pytest.raises(KeyringError, match="a restart brings back the keys in TRIO_GOSSIP_KEY"):
        store.check_install(NEW.id)


def test_a_change_to_the_keys_of_a_variable_takes_effect_with_a_warning(caplog):
    store = KeyringStore(values.keys(f"{OLD.text} {NEW.text}"), lambda: "")
    store.use(NEW.id)
    assert store.unsaved() == ""
    assert "TRIO_GOSSIP_KEY; make the same change there" in store.warning()
    store.use(OLD.id)
    assert store.warning() == ""
    caplog.clear()
    store.use(NEW.id)
    store.remove(OLD.id, leaked=True)
    store.save_again()
    assert store.ids() == (NEW.id,)
    assert len(caplog.records) == 1


def test_a_keyring_made_in_code_takes_a_key_with_a_warning():
    store = KeyringStore(Keyring([OLD]), lambda: "")
    store.check_install(NEW.id)
    store.install(NEW.secret)
    assert store.unsaved() == ""
    assert "a Keyring without autosave" in store.warning()


@pytest.mark.parametrize(("options", "has_grace"), [({}, False), ({"grace": None}, True)])
def test_a_key_file_keeps_a_removed_key_only_for_a_grace_period(path, options, has_grace):
    Keyring([NEW, OLD], path=path).remove(OLD, **options)
    assert (OLD.text in path.read_text()) is has_grace
    assert (Keyring.load(path).find_retired(OLD.id) == OLD) is has_grace
