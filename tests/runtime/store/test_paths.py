"""The paths of a store and of its backup, and what differs on Windows."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.runtime.store.files import contents, opened, write
from tests.runtime.store.scripted_keeper import write_to
from trio_gossip import ConfigError
from trio_gossip._runtime.store import location, locks
from trio_gossip._runtime.store.backup import back_up
from trio_gossip._runtime.store.location import Location
from trio_gossip.testing.kit.disk import MemoryFile

WINDOWS = SimpleNamespace(platform="win32")


@pytest.mark.parametrize("url", ["postgres://shop:secret@db/shop", "file:gossip.db?key=secret"])
def test_a_url_is_refused_without_showing_its_password(url):
    with pytest.raises(ConfigError, match="is a URL") as caught:
        Location(url)
    assert "secret" not in str(caught.value)


def test_a_backup_may_replace_an_empty_file_such_as_that_of_mktemp(tmp_path):
    write(opened(path := tmp_path / "gossip.db"), "max", k=b"1")
    (target := tmp_path / "backup.db").touch()
    back_up(Location(path), target)
    assert contents(target) == {("max", "k"): b"1"}


def test_a_backup_in_the_kit_does_not_wait_for_a_lock_that_nothing_can_end():
    locks_at_each_use = iter([False, False, True, False])
    store = MemoryFile("gossip.db", locks_at_each_use.__next__)
    write_to(store, "max", k=b"1")
    with pytest.raises(OSError, match="another process has locked it"):
        back_up(store, "backup.db")


def test_a_file_that_windows_denies_for_a_moment_is_not_blamed_on_its_owner(tmp_path, monkeypatch):
    store = Location(tmp_path / "gossip.db")

    def stat(path, **options):
        if path.name == "gossip.db":
            raise PermissionError
        return os.stat(path, **options)

    monkeypatch.setattr(location, "sys", WINDOWS)
    monkeypatch.setattr(Path, "stat", stat)
    with pytest.raises(PermissionError):
        store.exists()


def test_on_windows_a_store_gets_no_lock_file(tmp_path, monkeypatch):
    monkeypatch.setattr(locks, "sys", WINDOWS)
    write(opened(tmp_path / "gossip.db"), "max", k=b"1")
    assert [each.name for each in tmp_path.iterdir()] == ["gossip.db"]


def test_on_windows_a_store_with_a_lock_file_from_elsewhere_needs_no_fcntl(tmp_path, monkeypatch):
    write(opened(path := tmp_path / "gossip.db"), "max", k=b"1")
    monkeypatch.setattr(locks, "sys", WINDOWS)
    monkeypatch.delattr(locks, "fcntl", raising=False)
    assert contents(path) == {("max", "k"): b"1"}
