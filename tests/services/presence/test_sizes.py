"""Entries at the limits of their fields, and updates at the sizes of a datagram and a stream."""

import pytest

from tests.services.presence.test_sending import SOON, Sender
from tests.sizes import around, patterned
from trio_gossip import LocalProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.services._presence.service import STREAM_BYTES
from trio_gossip.services._presence.tables import EntryLog
from trio_gossip.services._presence.wire import (
    HEADER_BYTES,
    TEXT_BYTES_MAX,
    VALUE_BYTES_MAX,
    EntryRow,
    Update,
    check_entry,
    encode,
    encode_row,
    parse_untrusted,
)

EMPTY_ROW_BYTES = len(encode_row(EntryRow(1, "room", "ann")))


def update_with(row):
    """Return an update in which a row comes both before another and last."""
    return Update(1, 1, 0, 1, 1, (row, row))


def fill(sender, size):
    """Add entries whose rows have ``size`` bytes in all, and return their values."""
    count = size // VALUE_BYTES_MAX + 2
    each, rest = divmod(size - count * EMPTY_ROW_BYTES, count)
    values = [patterned(each + 1)] * rest + [patterned(each)] * (count - rest)
    for value in values:
        sender.enter(value=value)
    return values


@pytest.mark.parametrize("field", ["room", "who"])
def test_a_text_arrives_whole_up_to_its_limit_in_bytes(field):
    for size in around(1, TEXT_BYTES_MAX):
        text = "é" * (size // 2) + "a" * (size % 2)
        row = EntryRow(1, "room", "ann", b"value")._replace(**{field: text})
        if 0 < size <= TEXT_BYTES_MAX:
            check_entry(row.room, row.who, row.value)
            assert parse_untrusted(encode(update_with(row))) == update_with(row)
        else:
            with pytest.raises(LocalProtocolError, match=f"{field} must have"):
                check_entry(row.room, row.who, row.value)


def test_a_value_arrives_whole_up_to_its_limit():
    for size in around(1, VALUE_BYTES_MAX):
        row = EntryRow(1, "room", "ann", patterned(size))
        data = encode(update_with(row))
        if size <= VALUE_BYTES_MAX:
            check_entry(row.room, row.who, row.value)
            assert parse_untrusted(data) == update_with(row)
        else:
            with pytest.raises(LocalProtocolError, match="over the limit"):
                check_entry(row.room, row.who, row.value)
            with pytest.raises(DecodeError):
                parse_untrusted(data)


def test_an_update_with_a_byte_too_few_or_too_many_is_refused():
    for rows in ((), (EntryRow(1),), (EntryRow(1, "room", "ann", b"value"),)):
        data = encode(Update(1, 1, 0, 1, 1, rows))
        for damaged in (data[:-1], data + b"\0"):
            with pytest.raises(DecodeError):
                parse_untrusted(damaged)


def test_the_log_returns_exactly_the_rows_that_fit():
    log = EntryLog()
    rows = [encode_row(log.add("room", "ann", b"")) for _ in range(3)]
    for room in around(EMPTY_ROW_BYTES, 2 * EMPTY_ROW_BYTES, 3 * EMPTY_ROW_BYTES):
        count = room // EMPTY_ROW_BYTES
        assert log.after(0, room) == (count, b"".join(rows[:count]))


def test_an_update_takes_a_stream_only_if_it_exceeds_a_datagram():
    for excess in around(0):
        sender = Sender()
        values = fill(sender, sender.host.fill_room - HEADER_BYTES + excess)
        datagrams = sender.wait(SOON)
        streamed = [parse_untrusted(request.payload) for request in sender.letters]
        (update,) = streamed if excess > 0 else datagrams
        assert [row.value for row in update.rows] == values


def test_a_stream_leaves_the_row_that_exceeds_it_to_the_next_update():
    for size in around(STREAM_BYTES):
        sender = Sender()
        values = fill(sender, size)
        sender.wait(SOON)
        update = parse_untrusted(sender.letters[0].payload)
        expected = values[:-1] if size > STREAM_BYTES else values
        assert [row.value for row in update.rows] == expected
        assert (update.upto, update.head) == (len(expected), len(values))
