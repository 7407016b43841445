"""The jobs messages that a member refuses to decode."""

import attrs
import pytest

from tests.services.jobs.ranked import OFFERING, Ranked
from trio_gossip.codec import DecodeError
from trio_gossip.services._jobs.record import JobRecord
from trio_gossip.services._jobs.wire import JOB_BYTES_MAX, Period, Row, encode, parse_untrusted

FENCE = 50
LONGEST = b"x" * JOB_BYTES_MAX


def with_entry(name, row, **changes):
    message = parse_untrusted(Ranked("ab").message("a", "b"))
    return encode(attrs.evolve(message, fence=FENCE, rows=[(name, row)], **changes))


def test_an_entry_at_all_limits_arrives_with_its_record():
    row = Row(OFFERING, FENCE, Period(FENCE, 1))
    records = {LONGEST: JobRecord(FENCE)}
    message = parse_untrusted(with_entry(LONGEST, row, records=records))
    assert (message.rows, message.records) == ([(LONGEST, row)], records)


@pytest.mark.parametrize("row", [Row(OFFERING, FENCE + 1), Row(OFFERING, 0, Period(FENCE + 1, 1))])
def test_a_number_that_the_receivers_next_token_might_not_exceed_is_refused(row):
    with pytest.raises(DecodeError):
        parse_untrusted(with_entry(b"job", row))


def test_a_name_that_no_job_can_have_is_refused():
    with pytest.raises(DecodeError):
        parse_untrusted(with_entry(LONGEST + b"x", Row(OFFERING, 0)))


def test_a_period_without_a_serial_is_refused():
    data = with_entry(b"job", Row(OFFERING, 0, Period(1, 7)))
    with pytest.raises(DecodeError):
        parse_untrusted(data[:-16] + bytes(8) + data[-8:])
