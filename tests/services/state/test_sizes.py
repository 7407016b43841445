"""The messages of a comparison, at the limits of their bytes, records and hashes."""

import pytest

from tests.services.state.replicas import NOW, compare, made, shown
from tests.services.state.scripted import record
from tests.services.state.test_comparisons import exchange, with_keys
from tests.sizes import around, patterned
from trio_gossip.codec._native.frames import SERVICE_BYTES_MAX
from trio_gossip.services._state import reconcile
from trio_gossip.services._state.reconcile import (
    CHUNK_BYTES,
    ENCODING_OVERHEAD,
    RECORD_OVERHEAD,
    WANTS_MAX,
    Comparison,
    answer_dump,
    answer_sums,
    bytes_of,
    first_chunk,
)
from trio_gossip.services._state.records import Record, Scope
from trio_gossip.services._state.wire import (
    DumpRequest,
    Sheet,
    encode_sheet,
    parse_sheet_untrusted,
)


def dumped_keys(keys, chunk_bytes):
    """Return the keys in each chunk of a whole dump, as one text a chunk."""
    chunks = []
    cursor = 0
    for _ in range(10):
        chunk = answer_dump(keys, DumpRequest(keys.scope, cursor), chunk_bytes)
        chunks.append("".join(each.key for each in chunk.records))
        cursor = chunk.cursor
        if chunk.is_last:
            break
    return chunks


def test_a_record_is_charged_for_the_bytes_of_each_part():
    charged = bytes_of(Record("é", 1, 3, "clé", 1, b"value"))
    assert charged == len("éclévalue".encode()) + RECORD_OVERHEAD


def test_a_message_takes_a_record_only_if_its_last_byte_fits():
    first = record("a")
    for size in around(CHUNK_BYTES):
        last = record("b", patterned(size - bytes_of(first) - bytes_of(record("b", b""))))
        expected = (first, last) if size <= CHUNK_BYTES else (first,)
        assert first_chunk([first, last, record("c")]) == expected


def test_a_record_that_exceeds_a_message_is_sent_alone():
    first = record("a")
    for size in around(bytes_of(first)):
        assert first_chunk([first, record("b")], size) == (first,)
    for size in around(bytes_of(first, ENCODING_OVERHEAD)):
        assert dumped_keys(with_keys("ab"), size) == ["a", "b"]


def test_a_full_request_fits_a_frame():
    records = first_chunk([record("a", bytes(CHUNK_BYTES // 64 - RECORD_OVERHEAD - 2))] * 65)
    assert sum(map(bytes_of, records)) == CHUNK_BYTES
    sheet = Sheet(Scope.SHARED, terms=(1,) * WANTS_MAX, records=records)
    assert len(encode_sheet(sheet)) <= SERVICE_BYTES_MAX


def test_a_dump_is_cut_before_the_record_that_exceeds_a_chunk():
    keys = with_keys("abcd")
    two = 2 * bytes_of(record("a"), ENCODING_OVERHEAD)
    for size in around(two):
        expected = ["ab", "cd"] if size >= two else ["a", "b", "c", "d"]
        assert dumped_keys(keys, size) == expected


def test_a_dump_is_cut_at_the_most_records_of_a_chunk(monkeypatch):
    monkeypatch.setattr(reconcile, "DUMP_RECORDS_MAX", 3)
    for names, expected in (("ab", ["ab"]), ("abc", ["abc"]), ("abcd", ["abc", "d"])):
        assert dumped_keys(with_keys(names), CHUNK_BYTES) == expected


def test_a_response_omits_the_first_bucket_whose_hashes_do_not_fit(monkeypatch):
    request = Sheet(Scope.SHARED, sums=(0, 0))
    for limit in around(3):
        monkeypatch.setattr(reconcile, "TERMS_MAX", limit)
        response = parse_sheet_untrusted(answer_sums(made("a"), request, [2, 4, 5], CHUNK_BYTES))
        if limit >= 3:
            assert response == Sheet(Scope.SHARED, differing=(0, 1), terms=(2, 4, 5))
        else:
            assert response == Sheet(Scope.SHARED, sums=(1,), differing=(0,), terms=(2, 4))


def test_a_request_asks_for_records_up_to_the_limit(monkeypatch):
    monkeypatch.setattr(reconcile, "WANTS_MAX", 3)
    for count in around(3):
        comparison = Comparison(made("b"), is_new=False)
        exchange(comparison, with_keys("abcd"[:count]))
        assert len(parse_sheet_untrusted(comparison.request).terms) == min(count, 3)


@pytest.mark.parametrize("is_new", [False, True])
def test_both_sides_get_every_record_wherever_the_chunks_end(is_new):
    for size in around(2 * bytes_of(record("a"))):
        initiator = made("b")
        for name in "wxyz":
            initiator.set(name, b"v", now_ms=NOW)
        responder = with_keys("abcd")
        compare(initiator, responder, is_new=is_new, chunk_bytes=size)
        assert shown(initiator) == shown(responder) == dict.fromkeys("abcdwxyz", b"v")
