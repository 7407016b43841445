"""The store's file: merging, reading on, and refusing a file that must not be written."""

import os
import random
import sqlite3
import stat
import sys
from contextlib import closing, suppress

import pytest

from tests.runtime.store.files import (
    SPOILED,
    TABLES,
    contents,
    opened,
    read_all,
    write,
)
from trio_gossip._runtime.store import file as file_module
from trio_gossip._runtime.store import location, table
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.location import Location, UnusableError
from trio_gossip._runtime.store.locks import LockedError
from trio_gossip._runtime.store.table import Backlog, Batch, Table


@pytest.fixture
def path(tmp_path):
    return tmp_path / ("a file#%20.db" if sys.platform == "win32" else "a file?#%20.db")


def test_a_record_that_the_file_has_already_is_not_merged(path, monkeypatch):
    one = opened(path)
    write(one, "sets", k=b"ab")
    monkeypatch.setitem(TABLES, "sets", Table("sets", lambda *_: b"merged", None, None))
    write(one, "sets", k=b"ab")
    assert contents(path) == {("sets", "k"): b"ab"}


def test_each_table_merges_the_writes_of_two_processes_by_its_own_rule(path):
    one = opened(path)
    write(one, "max", k=b"5", l=b"1")
    write(one, "sets", k=b"ab")
    other = opened(path)
    write(other, "max", k=b"4", l=b"2")
    write(other, "sets", k=b"bc")
    assert contents(path) == {("max", "k"): b"5", ("max", "l"): b"2", ("sets", "k"): b"abc"}
    assert read_all(one) == {("max", "l"): b"2", ("sets", "k"): b"abc"}
    assert read_all(one) == read_all(other) == {}


def test_a_write_does_not_hide_the_unread_rows_of_another_process(path):
    one = opened(path)
    write(one, "max", a=b"1")
    write(opened(path), "max", b=b"1")
    write(one, "max", c=b"1")
    assert ("max", "b") in read_all(one)


@pytest.mark.parametrize(("name", "older", "newer"), [("max", b"a", b"c"), ("sets", b"", b"bc")])
def test_a_removal_spares_a_row_that_another_process_has_advanced(path, name, older, newer):
    file = opened(path)
    write(file, name, same=b"b", older=older, newer=newer)
    file.write(Batch([((name, key), b"b") for key in ("same", "older", "newer", "missing")], []))
    assert contents(path) == {(name, "newer"): newer}


def test_of_two_clusters_that_have_opened_an_unnamed_store_only_the_first_can_write(path):
    write(opened(path, cluster=""), "max", old=b"1")
    shop = opened(path, cluster="shop")
    blog = opened(path, cluster="blog")
    write(shop, "max", first=b"1")
    with pytest.raises(UnusableError, match="belongs to the cluster 'shop'"):
        write(blog, "max", second=b"1")
    assert contents(path) == {("max", "old"): b"1", ("max", "first"): b"1"}


@pytest.mark.parametrize(
    "batch",
    [
        Batch([], []),
        Batch([(("max", "old"), b"1")], []),
        Batch([], [(("max", "old"), b"1")]),
        Batch([], [], notes=[(("max", "note"), b"1")]),
    ],
    ids=["nothing", "a removal", "a loaded record", "a note"],
)
def test_a_member_that_saves_nothing_new_leaves_a_store_unnamed(path, batch):
    unnamed = opened(path, cluster="")
    write(unnamed, "max", old=b"1")
    assert opened(path, cluster="typo").write(batch)
    assert write(unnamed, "max", new=b"1")


def test_a_table_that_this_build_does_not_know_is_left_alone(path):
    write(opened(path), "sets", k=b"ab")
    write(opened(path, tables={"max": TABLES["max"]}), "max", k=b"1")
    assert contents(path) == {("sets", "k"): b"ab", ("max", "k"): b"1"}


@pytest.mark.parametrize("needs_hex", [False, True])
def test_any_bytes_survive_several_statements_and_pages(path, monkeypatch, needs_hex):
    monkeypatch.setattr(file_module, "_NEEDS_HEX", needs_hex or file_module._NEEDS_HEX)
    monkeypatch.setattr(file_module, "PAGE_BYTES_MAX", 20_000)
    rng = random.Random(0)
    records = {f"\0,é{n}": rng.randbytes(rng.randrange(200)) + b"\0" for n in range(1100)}
    write(opened(path), "max", **records)
    rows, is_last = StoreFile(Location(path), "shop", {}).read()
    assert not is_last
    assert sum(len(record) for _, record in rows["max"]) <= 20_000
    assert contents(path) == {("max", key): record for key, record in records.items()}


def test_a_large_record_does_not_shorten_the_pages_before_it(path, monkeypatch):
    monkeypatch.setattr(file_module, "PAGE_BYTES_MAX", 20_000)
    small = {f"k{number}": b"v" for number in range(100)}
    write(opened(path), "max", **small, large=bytes(30_000), last=b"v")
    file = StoreFile(Location(path), "shop", {})
    pages = [file.read() for _ in range(3)]
    counts = [(len(rows["max"]), is_last) for rows, is_last in pages]
    assert counts == [(100, False), (1, False), (1, True)]


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no file modes")
def test_only_the_owner_can_read_the_file(path, exists):
    umask = os.umask(0)
    try:
        if exists:
            path.touch()
        write(opened(path), "max", k=b"1")
    finally:
        os.umask(umask)
    modes = {each.name: stat.S_IMODE(each.stat().st_mode) for each in path.parent.iterdir()}
    assert modes == {path.name: 0o600, f"{path.name}-lock": 0o600}


def test_a_commit_syncs_the_removal_of_the_journal_and_the_cache_of_the_disk(path):
    write(file := opened(path), "max", k=b"1")
    with file.transaction(is_writing=True) as database:
        found = database.execute("SELECT * FROM pragma_synchronous, pragma_fullfsync").fetchall()
    assert found == [(3, 1)]


@pytest.mark.parametrize(
    ("text", "uri"),
    [
        ("file://server/share/a.db", "file:////server/share/a.db"),
        ("file:///C:/a.db", "file:///C:/a.db"),
    ],
)
def test_the_uri_of_a_windows_path_has_no_authority(text, uri):
    assert location._uri(text) == f"{uri}?mode=rw"


def test_a_failure_to_connect_is_not_called_damage(path, monkeypatch):
    write(opened(path), "max", k=b"1")
    monkeypatch.setattr(location, "_uri", lambda _: "file://server/share/a.db")
    with pytest.raises(sqlite3.OperationalError, match="authority"):
        opened(path)


@pytest.mark.parametrize(("spoil", "message"), SPOILED.values(), ids=SPOILED)
def test_an_unusable_file_is_refused_and_stays_as_it_is(path, spoil, message):
    write(opened(path), "max", flag=b"precious")
    spoil(path)
    before, file = path.read_bytes(), StoreFile(Location(path), "shop", TABLES)
    with pytest.raises(UnusableError, match=message):
        read_all(file)
    with suppress(UnusableError):
        assert not write(file, "max", k=b"1")
    assert path.read_bytes() == before


@pytest.mark.long
@pytest.mark.history(2, quick=0)
def test_random_damage_is_either_refused_or_harmless(path, gossip_seed):
    rng = random.Random(gossip_seed)
    write(opened(path), "max", **{f"key {n}": rng.randbytes(100) for n in range(100)})
    intact, expected = path.read_bytes(), contents(path)
    for _ in range(400):
        data = bytearray(intact)
        data[rng.choice([rng.randrange(len(data)), rng.randrange(3500, 4096)])] ^= rng.randrange(
            256
        )
        path.write_bytes(data)
        try:
            assert contents(path) == expected
        except UnusableError:
            assert path.read_bytes() == data


@pytest.mark.parametrize("place", [".", "missing/gossip.db", "nul\0"])
def test_a_path_that_cannot_be_a_file_is_refused(tmp_path, place):
    with pytest.raises(UnusableError):
        opened(tmp_path / place)


@pytest.mark.parametrize("target", ["missing/gossip.db", "gossip.db", "x" * 300])
@pytest.mark.skipif(sys.platform == "win32", reason="creating a link needs a privilege")
def test_a_link_that_can_never_lead_to_a_file_is_refused(tmp_path, target):
    (link := tmp_path / "gossip.db").symlink_to(target)
    with pytest.raises(UnusableError):
        opened(link)


def test_a_locked_file_is_reported_as_locked(path, monkeypatch):
    monkeypatch.setattr(location, "BUSY_SECONDS", 0)
    file = opened(path)
    write(file, "max", k=b"1")
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("BEGIN EXCLUSIVE")
        for use in (file.read, lambda: write(file, "max", k=b"2")):
            with pytest.raises(LockedError):
                use()
    assert write(file, "max", k=b"2")


@pytest.mark.parametrize("how", ["removed", "restored"])
def test_another_file_in_its_place_is_noticed(path, how):
    file = opened(path)
    write(file, "max", a=b"1")
    backup = path.read_bytes()
    write(file, "max", b=b"1")
    path.unlink() if how == "removed" else path.write_bytes(backup)
    assert read_all(file) == ({} if how == "removed" else {("max", "a"): b"1"})
    assert file.replacements == 1
    assert write(file, "max", c=b"1")


# -- the backlog -----------------------------------------------------------------------------------


def test_the_newest_changes_are_taken_first_and_only_the_last_batch_completes(monkeypatch):
    monkeypatch.setattr(table, "BATCH_BYTES_MAX", 1)
    backlog = Backlog()
    for key, record in ("a1", "b1", "a2"):
        backlog.put("t", key, record.encode())
    assert backlog.take() == Batch([], [(("t", "a"), b"2")], 0)
    assert backlog.take() == Batch([], [(("t", "b"), b"1")], 3)


def test_a_failed_batch_does_not_replace_newer_changes():
    backlog = Backlog()
    for key in "abc":
        backlog.put("t", key, b"1")
    failed = backlog.take()
    backlog.put("t", "a", b"2")
    backlog.remove("t", "b", b"2")
    backlog.put_back(failed)
    backlog.extend_round()
    batch = backlog.take()
    assert dict(batch.writes) == {("t", "a"): b"2", ("t", "c"): b"1"}
    assert dict(batch.removals) == {("t", "b"): b"2"}


def test_removals_are_bounded(monkeypatch):
    monkeypatch.setattr(table, "REMOVALS_MAX", 2)
    backlog = Backlog()
    for key in "abcb":
        backlog.remove("t", key, b"1")
    assert (len(backlog), backlog.skipped) == (2, 1)


def test_neither_a_missing_nor_another_nor_an_unread_file_passes_as_checked(path):
    file = opened(path)
    assert not file.has_checked(None)
    write(file, "max", k=b"1")
    unread = file.open_again()
    with unread.transaction(is_writing=False) as database:
        identity = unread.identity_of(database)
    assert file.has_checked(identity)
    assert not file.has_checked(b"another file")
    assert not unread.has_checked(identity)
