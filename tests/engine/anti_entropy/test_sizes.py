"""Tables, digests and the entries of buckets, at the sizes of their chunks and packets."""

import math

import pytest

from tests.engine.anti_entropy.test_buckets import ids, packed_entry, responses_to, start_comparison
from tests.engine.bench import CODEC, Bench, address_of
from tests.sizes import around
from trio_gossip import Member, MemberState
from trio_gossip._model.members import FEATURE_BITS_MAX
from trio_gossip.codec import DecodeError
from trio_gossip.codec._native import summary
from trio_gossip.codec._native.frames import RECORDS_MAX
from trio_gossip.codec._native.summary import (
    BUCKETS,
    ID_BYTES,
    PLANES_MAX,
    ROW_BYTES,
    SUMMARY_BYTES,
)
from trio_gossip.codec.messages import (
    Alive,
    BucketRows,
    BucketWants,
    SyncEnd,
    SyncMembers,
    SyncOpen,
)
from trio_gossip.engine._anti_entropy import buckets, tables
from trio_gossip.engine._anti_entropy.buckets import ALL_BUCKETS
from trio_gossip.engine.membership._digest import bucket_of, mark_of
from trio_gossip.testing.checkers.inside import context_of

LIFE_BYTES = 8

# -- tables -----------------------------------------------------------------------------


def table_of(count, features=0):
    return [
        Member(f"n{life}", address_of("a"), MemberState.ALIVE, 1, life=life, features=features)
        for life in range(1, count + 1)
    ]


def transfer(members, chunk=RECORDS_MAX):
    """Send a table through the codec, and return the records of each chunk."""
    opening = SyncOpen("a", address_of("a"), joining=False)
    sender = tables.TableSender(opening, members, chunk, cluster=b"")
    decoder = CODEC.stream_decoder(accepted=True)
    frames = []
    while not frames or not isinstance(frames[-1], SyncEnd):
        frames += decoder.feed_untrusted(b"".join(map(CODEC.encode_frame, sender.next_frames())))
    _, *chunks, end = frames
    reader = tables.TableReader(len(members))
    assert all(map(reader.add, chunks))
    assert reader.is_complete(end)
    return [frame.records for frame in chunks]


@pytest.mark.parametrize("chunk", [1, 4, pytest.param(RECORDS_MAX, marks=pytest.mark.long)])
def test_a_table_arrives_whole_in_the_fewest_chunks(chunk):
    for count in around(chunk, 2 * chunk):
        members = table_of(count)
        chunks = transfer(members, chunk)
        assert len(chunks) == math.ceil(count / chunk)
        got = [(record.name, record.life) for records in chunks for record in records]
        assert got == [(member.name, member.life) for member in members]


def test_a_reader_accepts_records_up_to_its_limit():
    (records,) = transfer(table_of(3))
    for limit in around(3):
        assert tables.TableReader(limit).add(SyncMembers(records)) == (limit >= 3)


def test_features_arrive_at_each_width_and_padding():
    for bits in (1, *around(8), FEATURE_BITS_MAX - 1, FEATURE_BITS_MAX):
        features = 1 << (bits - 1) | 1
        for count in around(7):  # with the width, seven features of one byte need no padding
            (records,) = transfer(table_of(count, features))
            assert [record.features for record in records] == [features] * count


def test_only_the_lives_beyond_the_limit_are_left_out(monkeypatch):
    monkeypatch.setattr(tables, "LIVES_BYTES_MAX", 3 * LIFE_BYTES)
    for count in around(3):
        (records,) = transfer(table_of(count))
        assert [record.life for record in records] == [1, 2, 3, 0][:count]


def test_features_are_sent_only_if_they_fit_behind_the_lives(monkeypatch):
    needed = 3 * LIFE_BYTES  # one life, the services' state, and the padded features
    for limit in around(needed):
        monkeypatch.setattr(tables, "LIVES_BYTES_MAX", limit)
        ((record,),) = transfer(table_of(1, features=5))
        assert (record.life, record.features) == (1, 5 if limit >= needed else 0)


# -- digests ----------------------------------------------------------------------------


def test_the_summary_of_a_ping_has_exactly_its_size():
    assert summary.ping_summary(summary.pack_sum(2**64 - 1)) == b"\xff" * SUMMARY_BYTES
    for size in (SUMMARY_BYTES - 1, SUMMARY_BYTES + 1):
        with pytest.raises(DecodeError):
            summary.ping_summary(bytes(size))


def test_the_summary_of_an_ack_holds_whole_digests_up_to_the_most_planes():
    for count in (1, *around(PLANES_MAX)):
        sums = {code: 2**64 - 1 - code for code in range(count)}
        data = summary.pack_sums(7, sums)
        refused = [data[:-1], data + b"\xff"]
        if count <= PLANES_MAX:
            assert summary.unpack_sums(summary.ack_summary(data)) == (7, sums)
        else:
            refused.append(data)
        for damaged in refused:
            with pytest.raises(DecodeError):
                summary.ack_summary(damaged)


# -- buckets ----------------------------------------------------------------------------


def names_in(bucket, count):
    """Return names whose entries are in one bucket."""
    candidates = (f"n{number}" for number in range(100 * BUCKETS))
    matching = (name for name in candidates if bucket_of(mark_of(name)) == bucket)
    return [next(matching) for _ in range(count)]


def other_buckets():
    """Return the buckets that hold neither the bench nor its peer."""
    return sorted(set(range(BUCKETS)) - {bucket_of(mark_of(name)) for name in ("me", "a")})


def responses_with_room(room, names, monkeypatch):
    """Return the responses about some members, if a packet has ``room`` bytes for entries."""
    bench = Bench()
    bench.know("a", *names)
    free = CODEC.room(context_of(bench).fill_limit).free
    empty = CODEC.encode(BucketRows(0, "me", 0, b""))
    monkeypatch.setattr(buckets, "HEADER_SLACK_BYTES", free - len(empty) - room)
    return responses_to(bench, *names)


def test_two_buckets_share_a_packet_only_if_both_fit(monkeypatch):
    names = [name for bucket in other_buckets()[:2] for name in names_in(bucket, 1)]
    entries = [packed_entry(name, 1) for name in names]
    for room in around(2 * ROW_BYTES):
        expected = [b"".join(entries)] if room >= 2 * ROW_BYTES else entries
        responses = responses_with_room(room, names, monkeypatch)
        assert [response.rows for response in responses] == expected


def test_a_bucket_that_exceeds_a_packet_asks_for_the_whole_table(monkeypatch):
    names = names_in(other_buckets()[0], 2)
    for room in around(2 * ROW_BYTES):
        (response,) = responses_with_room(room, names, monkeypatch)
        assert (response.buckets == ALL_BUCKETS) == (room < 2 * ROW_BYTES)


def test_a_response_with_too_many_packets_asks_for_the_whole_table(monkeypatch):
    for count in around(buckets.ROW_PACKETS_MAX):
        names = [name for bucket in other_buckets()[:count] for name in names_in(bucket, 1)]
        responses = responses_with_room(ROW_BYTES, names, monkeypatch)
        if count <= buckets.ROW_PACKETS_MAX:
            assert [each.rows for each in responses] == [packed_entry(name, 1) for name in names]
        else:
            assert responses == [BucketRows(1, "me", ALL_BUCKETS, b"")]


def test_one_packet_offers_and_requests_members_up_to_the_limit(monkeypatch):
    monkeypatch.setattr(buckets, "RECORDS_MAX", 3)
    bucket = other_buckets()[0]
    for count in around(3):
        names = names_in(bucket, 2 * count)
        known = names[:count]
        unknown = names[count:]
        bench = Bench()
        bench.know("a", *known)
        sequence, _ = start_comparison(bench)
        rows = b"".join(packed_entry(name, 1) for name in unknown)
        bench.receive("a", BucketRows(sequence, "a", 1 << bucket, rows))
        (wants,) = bench.messages(BucketWants)
        assert wants.wanted == ids(*unknown[:3])
        assert len(wants.told) == min(count, 3) * ID_BYTES


def test_only_the_first_members_that_a_packet_requests_are_sent(monkeypatch):
    monkeypatch.setattr(buckets, "RECORDS_MAX", 3)
    for count in around(3):
        names = names_in(other_buckets()[0], count)
        bench = Bench()
        bench.know("a", *reversed(names))
        responses_to(bench, *names)
        bench.clear()
        bench.receive("a", BucketWants(1, "a", ids(*names), b""))
        assert {claim.name for claim in bench.messages(Alive, "a")} == set(names[:3])
