"""The server end of a connection: slots, memory, cancellation and faulty callers."""

import operator

import pytest

from tests.services.rpc.ends import NESTED, PAYLOAD_MAX, Handlers, Server, feed, outcomes, sent
from trio_gossip._model.failures import Outcome, RefusalReason
from trio_gossip.codec import DecodeError
from trio_gossip.codec.messages import Answer, Ask, AwaitPlace, Refusal, Withdraw
from trio_gossip.services._rpc.channel import CONTROL, STREAM_BIT
from trio_gossip.services._rpc.error_payloads import encode_invalid
from trio_gossip.services._rpc.items import STREAM_WINDOW_BYTES, Inlet


@pytest.fixture
def slots():
    return Handlers()


@pytest.fixture
def server(slots):
    return Server(slots)


def begin_long_request(number, name="work"):
    return Ask(number, name, b"", PAYLOAD_MAX)


@pytest.fixture
def full(server):
    """Return a server whose caller has used up its share of the memory."""
    feed(server, begin_long_request(800), begin_long_request(808))
    return server


def test_an_invalid_request_is_not_counted_against_the_handler(slots, server):
    feed(server, Ask(8, "work", b""))
    server.finish(server.started[8], Outcome.RAISED, encode_invalid("no number"))
    assert slots.counters == {"asked_invalid": 1}


def test_one_waiting_request_exceeds_the_budget_and_only_short_ones_join_it(full):
    feed(full, AwaitPlace(8, "work", PAYLOAD_MAX), AwaitPlace(16, "work", 1))
    feed(full, AwaitPlace(24, "work", PAYLOAD_MAX))
    assert outcomes(full) == [(8, Outcome.FREE), (16, Outcome.FREE)]


def test_a_nested_call_waits_for_memory_instead_of_failing_the_outer_call(full):
    feed(full, begin_long_request(NESTED | 8))
    assert outcomes(full) == [(NESTED | 8, Outcome.FREE)]


@pytest.mark.parametrize(("number", "name"), [(8, "work"), (NESTED | 8, "not registered")])
def test_any_other_call_without_memory_is_refused_at_once(full, number, name):
    feed(full, begin_long_request(number, name))
    assert outcomes(full) == [(number, Outcome.BUSY)]


def test_a_handler_that_outlasts_its_cancellation_sends_no_response(slots, server):
    feed(server, Ask(8, "work", b""), Withdraw(8))
    assert server.cancelled == [8]
    server.finish(server.started[8], Outcome.ANSWERED, b"late")
    assert not sent(server)
    assert slots.counters == {"asked_withdrawn": 1}


@pytest.mark.parametrize(
    ("frame", "withdrawn"), [(begin_long_request(8), 1), (AwaitPlace(8, "work", 1), 0)]
)
def test_a_call_that_never_started_frees_its_slot_and_counts_only_if_it_was_sent(
    slots, server, frame, withdrawn
):
    feed(server, frame, Withdraw(8), Withdraw(8))
    assert server.is_idle
    assert slots.counters["asked_withdrawn"] == withdrawn


def test_unsent_responses_delay_only_long_responses_on_their_own_connection(slots, server):
    other_connection = Server(slots)
    feed(server, Ask(8, "work", b""))
    server.finish(server.started[8], Outcome.ANSWERED, bytes(PAYLOAD_MAX))
    assert server.is_congested(slots.by_name["work"])
    assert not server.is_congested(slots.by_name["other"])
    assert not other_connection.is_congested(slots.by_name["work"])


def test_a_drain_cuts_only_streams_that_are_read_and_do_not_wait_for_it(slots, server):
    read, cancelled, leaving = (number | STREAM_BIT for number in (8, 16, 24))
    feed(server, *(Ask(number, "items", b"") for number in (read, cancelled, leaving)))
    feed(server, Ask(32, "work", b""), Withdraw(cancelled))
    server.started[leaving].is_exempt = True
    slots.cut_streams()
    assert outcomes(server) == [(read, Outcome.CUT)]
    assert server.cancelled == [cancelled, read]


def test_a_cut_call_is_cancelled_and_gets_no_answer_if_its_handler_ends_anyway(slots, server):
    feed(server, *(Ask(number, "work", b"") for number in (8, 16, 24)), Withdraw(16))
    server.started[24].is_exempt = True
    slots.cut_calls()
    slots.cut_calls()
    server.finish(server.started[8], Outcome.ANSWERED, b"late")
    assert outcomes(server) == [(8, Outcome.CUT)]
    assert server.cancelled == [16, 8]


def test_a_cut_refuses_the_calls_that_cannot_start_any_more(slots, full):
    feed(full, AwaitPlace(816, "work", PAYLOAD_MAX), AwaitPlace(824, "work", PAYLOAD_MAX))
    assert outcomes(full) == [(816, Outcome.FREE)]
    slots.cut_calls()
    refused = [(number, Outcome.BUSY) for number in (824, 800, 808)]
    assert outcomes(full) == [*refused, (816, Outcome.CUT)]
    assert full.is_idle
    assert (full.held, full.reassembling, full.started) == (0, 0, {})


def test_a_ping_gets_the_status_and_starts_no_handler(server):
    feed(server, Ask(CONTROL, "work", b""))
    assert outcomes(server) == [(CONTROL, Outcome.FREE)]
    assert not server.started


def test_no_slot_is_granted_after_the_refusal_of_the_connection(server):
    server.dismiss(RefusalReason.BUSY, "go")
    feed(server, AwaitPlace(8, "work", 1))
    assert sent(server) == [Refusal(RefusalReason.BUSY, "go")]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(Ask(8, "work", b"x"), Ask(8, "work", b"x"), id="twice"),
        pytest.param(AwaitPlace(8, "work", 1), Ask(8, "other", b"x"), id="another handler"),
        pytest.param(AwaitPlace(8, "work", 1), Ask(8, "work", b"xx"), id="another size"),
    ],
)
def test_a_slot_serves_only_the_request_for_which_it_was_taken(server, first, second):
    feed(server, first)
    with pytest.raises(DecodeError):
        feed(server, second)


def test_a_refused_request_does_not_start(server):
    feed(server, Ask(8, "work", b"", PAYLOAD_MAX + 1))
    assert outcomes(server) == [(8, Outcome.TOO_LONG)]
    assert server.is_idle


def test_any_call_number_on_a_connection_without_flags_is_a_plain_call(server):
    server.has_flags = False
    feed(server, Ask(STREAM_BIT, "work", b""))
    assert list(server.started) == [STREAM_BIT]


def test_a_stream_may_wait_for_a_handler_that_is_not_registered_yet(server):
    feed(server, Ask(STREAM_BIT, "not registered", b""))
    assert list(server.started) == [STREAM_BIT]


def test_an_item_counts_as_written_once_the_writer_has_taken_it(server):
    feed(server, Ask(STREAM_BIT, "items", b""))
    outlet = server.started[STREAM_BIT].outlet
    outlet.put(b"item", operator.call)
    outlet.flush()
    assert not outlet.is_written
    assert sent(server) == [Answer(STREAM_BIT, Outcome.ITEMS, b"\0\0\0\4item")]
    assert outlet.is_written
    outlet.flush()
    assert outlet.is_written


def test_a_reader_reports_once_for_each_half_of_the_window():
    inlet = Inlet(lambda report: report(), STREAM_WINDOW_BYTES)
    quarter = STREAM_WINDOW_BYTES // 4
    item = (quarter - 4).to_bytes(4) + bytes(quarter - 4)
    reports = []
    for _ in range(5):
        inlet.receive_data(item, reports.append)
        inlet.take()
    assert reports == [2 * quarter, 4 * quarter]
