"""The steps of the writer, the transactions that they cost, and their order."""

import pytest

from tests.runtime.store.files import TABLES, read_all, write
from tests.runtime.store.scripted_keeper import empty, file_with, replace, saved_in, write_to
from trio_gossip._runtime.store import file as file_module
from trio_gossip._runtime.store import table
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.location import UnusableError
from trio_gossip._runtime.store.table import Backlog, Batch
from trio_gossip._runtime.store.writer import SAVE_SECONDS, Writer
from trio_gossip.testing.kit.disk import MemoryFile


def writing(location):
    """Return a writer that has taken its first step, and its backlog."""
    backlog = Backlog()
    writer = Writer(StoreFile(location, "shop", TABLES), backlog)
    writer.step()
    return writer, backlog


def statements_on(location):
    statements = []
    location.database.set_trace_callback(statements.append)
    return statements


def test_an_idle_writer_neither_locks_the_file_nor_hurries():
    writer, _ = writing(location := file_with())
    statements = statements_on(location)
    assert writer.step() == SAVE_SECONDS
    assert statements == []


def test_a_file_that_cannot_be_written_is_noticed_before_the_first_change():
    location = file_with()
    location.database.execute("PRAGMA query_only = ON")
    writer, _ = writing(location)
    assert "readonly" in str(writer.error)


def test_a_removed_store_is_created_again_without_any_change():
    writer, _ = writing(location := file_with())
    empty(location)
    writer.reads_wanted += 1
    writer.accepted = 1
    writer.step()
    assert location.database.execute("SELECT cluster FROM about").fetchall() == [("shop",)]


def test_a_long_backlog_is_hurried_only_while_the_file_can_take_it(monkeypatch):
    monkeypatch.setattr(table, "BATCH_BYTES_MAX", 1)
    writer, backlog = writing(location := file_with())
    for key in "abc":
        backlog.put("max", key, b"1")
    assert writer.step() < SAVE_SECONDS
    replace(location, file_with(other=b"1"))
    assert writer.step() == SAVE_SECONDS


def test_a_change_that_arrives_during_a_transaction_waits_for_the_next_regular_one():
    writer, backlog = writing(location := file_with())
    backlog.put("max", "first", b"1")
    location.database.set_trace_callback(lambda statement: backlog.put("max", "next", b"1"))
    assert writer.step() == SAVE_SECONDS


def test_a_removal_does_not_undo_a_later_write_of_its_key_in_the_next_transaction(monkeypatch):
    monkeypatch.setattr(table, "BATCH_BYTES_MAX", 1)
    writer, backlog = writing(location := file_with())
    backlog.remove("max", "k", b"2")
    backlog.put("max", "k", b"1")
    while backlog:
        writer.step()
    assert saved_in(location) == {"k": b"1"}


@pytest.mark.parametrize("has_failed", [False, True])
def test_the_removal_of_an_older_record_does_not_replace_that_of_a_newer_one(has_failed):
    writer, backlog = writing(location := file_with())
    backlog.put("max", "k", b"2")
    writer.step()
    backlog.remove("max", "k", b"2")
    failed = [backlog.take()] if has_failed else []
    backlog.remove("max", "k", b"1")
    for batch in failed:
        backlog.put_back(batch)
    writer.step()
    assert saved_in(location) == {}


@pytest.mark.parametrize("keys", ["", "abc"])
def test_a_file_is_checked_once_however_often_it_is_read(monkeypatch, keys):
    monkeypatch.setattr(file_module, "PAGE_ROWS_MAX", 1)
    location = file_with(**dict.fromkeys(keys, b"1"))
    statements = statements_on(location)
    file = StoreFile(location, "shop", TABLES)
    read_all(file)
    read_all(file)
    assert sum("integrity_check" in statement for statement in statements) == 1


def test_a_file_that_was_emptied_since_the_last_read_takes_a_write_at_once():
    read_all(file := StoreFile(location := file_with(old=b"1"), "shop", TABLES))
    empty(location)
    assert write(file, "max", new=b"1")
    assert saved_in(location) == {"new": b"1"}


def test_a_store_whose_rows_have_all_been_removed_can_be_read():
    location = file_with(k=b"1")
    read_all(file := StoreFile(location, "shop", TABLES))
    file.write(Batch([(("max", "k"), b"1")], []))
    assert saved_in(location) == {}


@pytest.mark.parametrize("mark", ["application_id", "user_version"])
def test_a_database_that_another_program_has_only_marked_is_not_taken_over(mark):
    location = MemoryFile("theirs.db")
    location.database.execute(f"PRAGMA {mark} = 7")
    with pytest.raises(UnusableError, match="another program"):
        write_to(location, "max", k=b"1")
