"""Job records: merging, encoding, their limit, and their way from member to member."""

from functools import reduce
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.services.jobs.boards import Boards
from trio_gossip.codec import DecodeError
from trio_gossip.services._jobs import archive
from trio_gossip.services._jobs.archive import Archive
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import (
    ERROR_BYTES_MAX,
    TEXT_BYTES_MAX,
    TIME_MAX,
    Failure,
    JobRecord,
    Mark,
    PeriodStage,
    Result,
    RunOutcome,
    Start,
    merge,
)
from trio_gossip.services._jobs.record_codec import decode_record_untrusted, encode_record
from trio_gossip.services._jobs.wire import JOB_BYTES_MAX, parse_untrusted

FEW = st.integers(1, 3)
STAGES = st.sampled_from(list(PeriodStage)[1:])
TEXTS = st.sampled_from(["", "Érror"])
RECORDS = st.builds(
    JobRecord,
    FEW,
    st.booleans(),
    st.builds(Start, FEW, FEW),
    st.builds(Result, FEW, FEW, st.sampled_from(RunOutcome), FEW, TEXTS, FEW, TEXTS),
    st.integers(0, 1),
    FEW,
    FEW,
    st.builds(Mark, st.integers(1, 2), FEW, STAGES, FEW, st.booleans(), FEW, FEW, FEW, FEW, TEXTS),
    st.builds(Start, FEW, FEW),
    given_up=st.integers(0, 2),
    forgotten=st.integers(0, 2),
)


def with_true_start(record):
    """Return a record as members write it: a run has one start, which precedes its success."""
    serial = record.start.serial
    if record.result.outcome is RunOutcome.SUCCEEDED:
        serial = max(serial, record.result.serial)
    return record._replace(start=Start(serial, at=4 - serial))  # the clock goes back


@pytest.mark.long
@settings(max_examples=200)
@given(st.lists(RECORDS, min_size=3, max_size=3), st.randoms())
def test_copies_merge_to_the_same_record_in_any_order_and_survive_encoding(copies, rng):
    # What a copy has from before the job was forgotten can displace a later mark on the way. The
    # member that has that mark sends it again, so the copies are compared once all know as much.
    forgotten = JobRecord(forgotten=max(each.forgotten for each in copies))
    merged = reduce(merge, copies, forgotten)
    shuffled = rng.sample(copies * 2, 6)
    assert reduce(merge, shuffled, forgotten)._replace(success=merged.success) == merged
    # The last success is derived from a start and a result, so those two must belong together.
    expected = reduce(merge, map(with_true_start, copies), forgotten)
    assert reduce(merge, map(with_true_start, shuffled), forgotten) == expected
    assert reduce(merge, copies + rng.sample(copies, 3)).mark[:3] == merged.mark[:3]
    assert decode_record_untrusted(encode_record(merged)) == merged


def test_the_largest_record_reaches_a_peer_in_several_entries():
    failure = Failure.of(type("É\x1b" * 100, (Exception,), {})("two\n lines\0!" + "é" * 999))
    assert (failure.error + failure.message).isprintable()
    assert failure.message.startswith("two lines?!é")
    assert [len(each.encode()) for each in failure] == [ERROR_BYTES_MAX, TEXT_BYTES_MAX]
    result = Result(1, error=failure.error, since=1, message=failure.message)
    record = JobRecord(result=result, mark=Mark(1, 1, text="x" * TEXT_BYTES_MAX), given_up=1)
    assert len(encode_record(record)) > JOB_BYTES_MAX
    world = Boards("a", "b")
    world.boards["a"].tables.publish(b"job", record)
    world.exchange()
    assert world.boards["b"].records[b"job"] == record


@pytest.mark.parametrize(
    ("message", "kept"),
    [
        ("x" * 160, "x" * 160),
        ("x" * 161, "x" * 157 + "..."),
        ("é" * 81, "é" * 78 + "..."),
        ("x\n" * 999, "x " * 78 + "x..."),
        ("far" + " " * 999 + "apart", "far apart"),
    ],
    ids=["fits", "ascii", "two bytes", "words", "spaces"],
)
def test_a_message_ends_with_a_mark_only_if_it_is_cut(message, kept):
    assert Failure.of(ValueError(message)).message == kept


def test_the_last_success_outlasts_later_failures():
    success = JobRecord(start=Start(1, 100), result=Result(1, 5, RunOutcome.SUCCEEDED))
    failure = JobRecord(start=Start(2, 200), result=Result(2, 5, RunOutcome.RAISED))
    for merged in (merge(success, failure), merge(failure, success), success):
        assert decode_record_untrusted(encode_record(merged)).last_success == (1, 105)


def test_nothing_from_before_a_job_was_forgotten_comes_back_but_its_token():
    old = JobRecord(
        3, True, Start(4, 1), Result(4, 1, RunOutcome.SUCCEEDED), counted=9, mark=Mark(9, 2)
    )
    assert merge(old, JobRecord(forgotten=5)) == JobRecord(3, forgotten=5)
    again = old._replace(
        start=Start(6, 1), result=Result(6, 1, RunOutcome.SUCCEEDED), mark=Mark(9, 6)
    )
    assert merge(JobRecord(forgotten=5), again) == again._replace(forgotten=5)
    assert not merge(
        JobRecord(forgotten=5), old._replace(result=Result(6, 1, RunOutcome.RAISED))
    ).is_done


def test_the_encoding_of_a_record():
    mark = Mark(7, 8, PeriodStage.BEGUN, 9, True, 2, 10, 11, 12)
    record = JobRecord(
        1, True, Start(2, 3), Result(13, 14, RunOutcome.RAISED, 15, "E"), 4, 5, 6, mark
    )
    parts = [
        *("ff07", *(f"{n:016x}" for n in range(1, 9)), "01", f"{9:016x}", "0102"),
        *(f"{10:016x}{11:016x}", "0000000c", f"{13:016x}{14:016x}", "04", "0000000f", "0145"),
    ]
    assert encode_record(record).hex() == "".join(parts)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\0" * 26,
        encode_record(JobRecord(mark=Mark(1, 1)))[:-1],
        encode_record(JobRecord(2**63)),
        encode_record(JobRecord(mark=Mark(TIME_MAX + 1, 1))),
        encode_record(JobRecord(mark=Mark(1, 1, 9))),
    ],
)
def test_a_malformed_record_is_rejected(data):
    with pytest.raises(DecodeError):
        decode_record_untrusted(data)


def test_only_the_oldest_records_of_one_kind_that_nobody_offers_are_dropped(monkeypatch):
    monkeypatch.setattr(archive, "SPARE_RECORDS_MAX", 2)
    dropped = []
    records = Archive(
        b"offered".__eq__,
        arrived=Mock(),
        changed=Mock(),
        dropped=lambda name, _: dropped.append(name),
    )
    records.merge(b"offered", JobRecord(1, is_done=True))
    records.merge(b"periodic", JobRecord(1, mark=Mark(1, 1)))
    for token in (3, 2, 4, 2):
        records.merge(b"%d" % token, JobRecord(token, is_done=True))
    assert (dropped, set(records.held)) == ([b"2", b"2"], {b"offered", b"periodic", b"3", b"4"})


def finished(*names):
    """Return boards of which "a" has published a record, and the job's name."""
    world = Boards(*names)
    job = world.boards["a"].offer(JobSpec("job"), world.now)
    world.exchange()
    world.boards["a"].write(job, JobRecord(is_done=True))
    return world, job.name


def test_a_member_does_not_pass_on_a_record_that_it_has_only_heard():
    world, name = finished("a", "b", "c")
    world.deliver(world.message("a", "b"))
    assert world.boards["b"].records[name].is_done
    assert not parse_untrusted(world.message("b", "c")).records
    assert not parse_untrusted(world.message("b", "a")).records


def test_a_record_outlasts_the_replacement_of_every_member():
    world, name = finished("a", "b")
    world.exchange()
    for old, new in ("ac", "bd", "ce", "df"):
        world.remove(old)
        world.add(new)
        for each in world.boards:
            world.show(each, world.boards)
        world.exchange()
    assert [board.records[name].is_done for board in world.boards.values()] == [True, True]


def test_a_leaving_member_hands_over_a_record_that_its_writer_did_not_spread():
    world, name = finished("a", "b", "c")
    world.deliver(world.message("a", "b"))
    world.remove("a")
    world.boards["b"].set_readiness(is_open=False)
    assert world.boards["b"].tables.unsent() == [1]
    world.exchange()
    assert world.boards["c"].records[name].is_done
    assert world.boards["b"].tables.unsent() == [0]
