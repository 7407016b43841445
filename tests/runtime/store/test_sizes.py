"""Stored values at their limits, and rows at the boundaries of statements and pages."""

import pytest

from tests.runtime.store.files import contents, opened, write
from tests.sizes import around, patterned
from trio_gossip._model.members import NAME_BYTES_MAX
from trio_gossip._runtime.store import file as file_module
from trio_gossip._runtime.store.file import _CHECKSUM_BYTES, StoreFile
from trio_gossip._runtime.store.location import Location
from trio_gossip._runtime.store.table import Batch, Table
from trio_gossip.services._expiring import rows as expiring
from trio_gossip.services._state.records import KEY_BYTES_MAX, VALUE_BYTES_MAX, Record
from trio_gossip.services._state.stored import decode_rows, encode_row

WRITER = "w" * NAME_BYTES_MAX
KEY = "k" * KEY_BYTES_MAX


@pytest.fixture
def path(tmp_path):
    return tmp_path / "store.db"


def test_a_shared_value_is_restored_whole_up_to_its_limit():
    for size in around(1, VALUE_BYTES_MAX):
        record = Record(WRITER, 1, 1, KEY, 1, patterned(size))
        restored = decode_rows([(KEY, encode_row(record))])
        assert restored == ([record] if size <= VALUE_BYTES_MAX else [])


def test_a_shared_row_that_lacks_one_byte_is_omitted():
    assert decode_rows([(KEY, encode_row(Record(WRITER, 1, 1, KEY, 1, b""))[:-1])]) == []


def test_an_expiring_value_is_restored_whole_up_to_its_limit():
    slot = "m" * expiring.MAP_NAME_BYTES_MAX + "\0" + KEY
    for size in around(1, expiring.VALUE_BYTES_MAX):
        value = patterned(size)
        row = expiring.encode_row(slot, WRITER, value, (1, 2, 2))
        assert expiring.slot_untrusted(row) == (slot if size <= expiring.VALUE_BYTES_MAX else None)
        assert (expiring.writer_of(row), expiring.value_of(row, 1)) == (WRITER, value)
        assert expiring.value_size_of(row) == size


def test_an_expiring_row_with_a_byte_too_many_or_too_few_is_omitted():
    slot = "m" * expiring.MAP_NAME_BYTES_MAX + "\0" + KEY
    row = expiring.encode_row(slot, WRITER, b"value", (1, 2, 2))
    with_long_key = expiring.encode_row(f"{slot}k", WRITER, b"value", (1, 2, 2))
    for wrong in (row[:-1], row + b"\0", with_long_key):
        assert expiring.slot_untrusted(wrong) is None


def test_a_file_returns_a_record_whole_whatever_its_size(path):
    sizes = around(1, _CHECKSUM_BYTES, VALUE_BYTES_MAX)
    records = {f"k{size}": patterned(size) for size in sizes}
    write(opened(path), "max", **records)
    assert contents(path) == {("max", key): record for key, record in records.items()}


def check_rows(path, counts):
    """Write and remove a table for each number of rows."""
    tables = {f"t{count}": Table(f"t{count}", max, None, None) for count in counts}
    changes = [((f"t{count}", f"k{n}"), b"%d" % n) for count in counts for n in range(count)]
    file = opened(path, tables=tables)
    file.write(Batch([], changes))
    assert contents(path) == dict(changes)
    file.write(Batch(changes, []))
    assert contents(path) == {}


def test_each_row_is_written_read_and_removed_however_it_falls_into_batches(path, monkeypatch):
    monkeypatch.setattr(file_module, "_STATEMENT_ROWS", 2)
    monkeypatch.setattr(file_module, "PAGE_ROWS_MAX", 4)
    check_rows(path, around(4))


@pytest.mark.long
def test_each_row_is_written_read_and_removed_in_batches_of_the_real_sizes(path):
    statement = file_module._STATEMENT_ROWS
    check_rows(path, around(statement, 2 * statement))


@pytest.mark.long
@pytest.mark.parametrize("count", around(file_module.PAGE_ROWS_MAX))
def test_each_row_is_read_from_pages_of_the_real_size(path, count):
    check_rows(path, [count])


def test_a_page_takes_the_records_that_fit_it_to_the_byte(path, monkeypatch):
    write(opened(path), "max", a=bytes(10), b=bytes(10), c=bytes(10))
    two_records = 2 * (10 + _CHECKSUM_BYTES)
    for page_bytes in around(two_records):
        monkeypatch.setattr(file_module, "PAGE_BYTES_MAX", page_bytes)
        rows, _ = StoreFile(Location(path), "shop", {}).read()
        assert len(rows["max"]) == (1 if page_bytes < two_records else 2)
