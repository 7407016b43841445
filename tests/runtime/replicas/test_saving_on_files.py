"""A saved replica of a threaded member, in a real file."""

import re
import sqlite3
import threading
from contextlib import closing, contextmanager

import pytest

from tests.project.files import ROOT
from tests.runtime.replicas.deployment import Process
from trio_gossip import Config, ConfigError, start_member
from trio_gossip._runtime.store import snapshots
from trio_gossip._runtime.store.backup import back_up
from trio_gossip._runtime.store.location import Location
from trio_gossip._runtime.store.opening import check_store

pytestmark = pytest.mark.sockets


@contextmanager
def worker_with(store, name="a", **settings):
    worker = Process(name)
    with start_member(name, "127.0.0.1:0", store=store, **settings) as worker.cluster:
        worker.replica = worker.cluster.replicate(
            "notes", snapshot=worker.snapshot, merge=worker.merge, save=True
        )
        yield worker


def words_in(store):
    with worker_with(store) as worker:
        return set(worker.words)


@pytest.fixture
def store(tmp_path):
    """A file with one saved word."""
    with worker_with(tmp_path / "gossip.db") as worker:
        worker.words.add(b"precious")
    return tmp_path / "gossip.db"


@pytest.mark.long
def test_the_store_and_the_commands_backup_have_the_state(store, tmp_path):
    back_up(Location(store), tmp_path / "backup.db")
    assert words_in(store) == words_in(tmp_path / "backup.db") == {b"precious"}


@pytest.mark.long
def test_a_changed_replica_gives_an_unnamed_store_its_name(store):
    with worker_with(store, cluster="typo"):
        pass
    with worker_with(store, cluster="shop") as worker:
        worker.words.add(b"new")
    with pytest.raises(ConfigError, match="belongs to the cluster 'shop'"):
        check_store(str(store), Config.lan(name="a", cluster="blog"))


def test_a_flipped_byte_fails_the_check_of_the_configuration(store):
    store.write_bytes(store.read_bytes().replace(b"precious", b"previous"))
    with pytest.raises(ConfigError, match="saved replica has a wrong checksum"):
        check_store(str(store), Config.lan(name="a"))


@pytest.mark.long
def test_the_guides_sql_removes_a_saved_replica(store):
    (statement,) = re.findall(r'"(DELETE .+)"', (ROOT / "docs/guides/replicas.md").read_text())
    with closing(sqlite3.connect(store)) as database, database:
        database.execute(statement)
    assert not words_in(store)


@pytest.mark.long
def test_a_file_that_is_removed_just_before_the_stop_is_filled_again(store):
    with worker_with(store):
        store.unlink()
    assert words_in(store) == {b"precious"}


@pytest.mark.long
def test_a_disk_that_hangs_keeps_nobody_from_loading_or_stopping(store, monkeypatch, caplog):
    released = threading.Event()
    with worker_with(store) as holder, monkeypatch.context() as patch:
        patch.setattr(snapshots._SnapshotFile, "fetch", lambda *_: released.wait(120))
        seeds = [str(holder.cluster.local.address)]
        try:
            with worker_with(store, "b", join=seeds, drain_timeout=1) as worker:
                assert (worker.replica.loaded_from, worker.words) == ("a", {b"precious"})
        finally:
            released.set()
    assert "could not be saved at the stop" in caplog.text
