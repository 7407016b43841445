"""The names and records of jobs, at the size of an entry."""

import attrs
import pytest

from tests.services.jobs.ranked import OFFERING, Ranked
from tests.sizes import around
from trio_gossip.services._jobs.record import TEXT_BYTES_MAX, JobRecord, Mark, Result
from trio_gossip.services._jobs.record_codec import encode_record
from trio_gossip.services._jobs.wire import (
    JOB_BYTES_MAX,
    Row,
    encode,
    job_name,
    parse_untrusted,
    record_size,
)


def test_a_name_is_shortened_only_if_it_is_too_long_and_still_depends_on_its_last_byte():
    for size in around(JOB_BYTES_MAX):
        start = "k" * (size - len("tag\0") - 1)
        name = job_name(f"{start}a", "tag")
        assert len(name) == min(size, JOB_BYTES_MAX)
        assert (name == f"tag\0{start}a".encode()) == (size <= JOB_BYTES_MAX)
        assert name != job_name(f"{start}b", "tag")


def record_of(size):
    """Return a record whose texts fill it to a size."""
    bare = JobRecord(mark=Mark(1, 1), given_up=1)
    room = size - len(encode_record(bare))
    if room <= TEXT_BYTES_MAX:
        return bare._replace(mark=Mark(1, 1, text="t" * room))
    full = bare._replace(mark=Mark(1, 1, text="t" * TEXT_BYTES_MAX), result=Result(1))
    return full._replace(result=Result(1, message="m" * (size - len(encode_record(full)))))


@pytest.mark.parametrize("size", around(JOB_BYTES_MAX, 2 * JOB_BYTES_MAX))
def test_a_record_arrives_whole_and_takes_the_room_that_was_reserved(size):
    record = record_of(size)
    assert len(encode_record(record)) == size
    message = parse_untrusted(Ranked("ab").message("a", "b"))
    message = attrs.evolve(message, fence=9, rows=[(b"job", Row(OFFERING, 0))], records={})
    data = encode(attrs.evolve(message, records={b"job": record}))
    assert parse_untrusted(data).records == {b"job": record}
    assert len(data) == len(encode(message)) + record_size(record)
