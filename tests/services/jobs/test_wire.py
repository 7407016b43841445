"""The limits of jobs messages, and the messages that a member refuses to decode."""

import attrs
import pytest

from tests.services.jobs.ranked import OFFERING, Ranked
from trio_gossip.codec import DecodeError
from trio_gossip.services._jobs.record import JobRecord
from trio_gossip.services._jobs.wire import (
    ABSENTEES_MAX,
    JOB_BYTES_MAX,
    Absentee,
    Outvoted,
    Period,
    Row,
    encode,
    parse_untrusted,
)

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


def test_a_message_asks_a_member_that_is_too_old_for_its_records():
    """No supported release reads these flags, so no other test would miss them."""
    flags = Ranked("ab").message("a", "b")[0]
    assert flags & (4 | 8) == 4 | 8


def test_a_name_that_no_job_can_have_is_refused():
    with pytest.raises(DecodeError):
        parse_untrusted(with_entry(LONGEST + b"x", Row(OFFERING, 0)))


def test_a_period_without_a_serial_is_refused():
    data = with_entry(b"job", Row(OFFERING, 0, Period(1, 7)))
    with pytest.raises(DecodeError):
        parse_untrusted(data[:-16] + bytes(8) + data[-8:])


def with_wait(wait):
    message = parse_untrusted(Ranked("ab").message("a", "b"))
    return encode(attrs.evolve(message, outvoted=wait))


def test_a_wait_arrives_with_names_that_are_longer_than_an_entry():
    wait = Outvoted(12.5, (Absentee("10.0.0.1", "é" * 127), Absentee("fd00::2", "b")))
    message = parse_untrusted(with_wait(wait))
    assert (message.outvoted, message.rows) == (wait, [])


def test_a_wait_that_ends_within_a_name_is_refused():
    data = with_wait(Outvoted(1, (Absentee("host", "name"),)))
    with pytest.raises(DecodeError):
        parse_untrusted(data.replace(b"\4\4hostname", b"\4\5hostname"))


MANY = Outvoted(300, tuple(Absentee(f"10.0.0.{n}", f"worker-{n}") for n in range(200)))


def test_a_receiver_keeps_a_limited_number_of_absent_members():
    assert parse_untrusted(with_wait(MANY)).outvoted.members == MANY.members[:ABSENTEES_MAX]


@pytest.mark.parametrize("room", [300, 1000, 100_000])
def test_a_wait_takes_at_most_half_of_a_messages_room(room):
    world = Ranked("ab")
    tables = world["a"].tables
    flags = {"is_request": True, "is_settled": True}
    me, peer = world.members["a"], tables.peers["b"]
    data = tables.message_for(me, peer, room, world.now, outvoted=MANY, **flags)
    assert 0 < len(data) - len(world.message("a", "b")) <= room / 2
    assert 0 < len(parse_untrusted(data).outvoted.members) <= ABSENTEES_MAX
