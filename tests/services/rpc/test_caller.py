"""The client end of a connection, with servers that are correct or faulty."""

import operator

import pytest

from tests.services.rpc.ends import NESTED, PAYLOAD_MAX, Client, feed, sent
from trio_gossip import AnswerError, QuestionRefusedError
from trio_gossip._model.failures import Outcome, RefusalReason
from trio_gossip.codec import DecodeError
from trio_gossip.codec.messages import Answer, Ask, Piece, Refusal, Withdraw
from trio_gossip.services._rpc.channel import CONTROL, LONG_CHUNK_BYTES, STREAM_BIT, TRANSFERS_MAX
from trio_gossip.services._rpc.error_payloads import encode_declared
from trio_gossip.services._rpc.items import Inlet


def open_stream(client):
    inlet = Inlet(operator.call, PAYLOAD_MAX)
    client.ask(STREAM_BIT, inlet=inlet)
    return inlet


def test_a_callback_may_cancel_another_call_of_a_lost_connection():
    client = Client().accept()
    client.call(8, "work", b"", lambda _: client.cancel(16))
    client.ask(16)
    client.ask(24)
    client.connection_lost("reset")
    assert list(client.results) == [24]


def test_a_call_that_has_only_asked_for_a_slot_is_safe_to_retry():
    client = Client().accept()
    client.ask(8, claim=lambda: True)
    assert sent(client)
    client.connection_lost("reset")
    assert not client.results[8].may_have_begun


@pytest.mark.parametrize(
    "frame",
    [
        pytest.param(Ask(16, "work", b""), id="a request"),
        pytest.param(Withdraw(8), id="a cancellation"),
        pytest.param(Answer(8, Outcome.FREE, b""), id="a grant that would repeat a request"),
        pytest.param(Answer(16, Outcome.ANSWERED, b"", PAYLOAD_MAX + 1), id="too much for no call"),
    ],
)
def test_a_frame_that_no_correct_server_sends_ends_the_connection(frame):
    client = Client().accept()
    client.ask(8)
    with pytest.raises(DecodeError):
        feed(client, frame)


@pytest.mark.parametrize(
    "late", [Answer(8, Outcome.ANSWERED, b"", PAYLOAD_MAX + 1), Answer(8, Outcome.BUSY, b"busy")]
)
def test_the_response_to_a_cancelled_call_does_not_disturb_the_next(late):
    client = Client().accept()
    client.ask(8)
    client.cancel(8)
    feed(client, late)
    client.ask(16)
    feed(client, Answer(16, Outcome.ANSWERED, b"yes"))
    assert client.results == {16: b"yes"}


def test_no_call_is_sent_between_the_start_of_a_drain_and_its_cancellation():
    client = Client().accept()
    feed(client, Answer(CONTROL, Outcome.BUSY, b""))
    with pytest.raises(QuestionRefusedError, match="leaving"):
        client.ask(8)
    feed(client, Answer(CONTROL, Outcome.FREE, b""))
    client.ask(16)
    assert sent(client) == [Ask(16, "work", b"")]


def test_a_refused_connection_refuses_its_calls():
    client = Client()
    client.ask(8)
    feed(client, Refusal(RefusalReason.BUSY, "too many connections"))
    assert client.results[8].reason == "busy"


def test_a_batch_of_small_items_may_exceed_the_limit_of_one_payload():
    client = Client(payload_max=10).accept()
    inlet = open_stream(client)
    feed(client, Answer(STREAM_BIT, Outcome.ITEMS, b"\0\0\0\1a" * 3))
    assert inlet.take() == [b"a"] * 3


@pytest.mark.parametrize(
    "frame",
    [
        Answer(STREAM_BIT, Outcome.ANSWERED, bytes(11)),
        Answer(STREAM_BIT, Outcome.ITEMS, b"", 11),
    ],
    ids=["a response", "items in chunks"],
)
def test_a_payload_over_the_limit_fails_its_call(frame):
    client = Client(payload_max=10).accept()
    open_stream(client)
    feed(client, frame)
    assert "not enough buffer space" in str(client.results[STREAM_BIT])


def test_a_server_cannot_fill_the_memory_with_unfinished_responses():
    client = Client().accept()
    *within, beyond, short = range(8, 8 * (TRANSFERS_MAX + 3), 8)
    for number in (*within, beyond):
        client.ask(number)
        feed(client, Answer(number, Outcome.ANSWERED, b"", PAYLOAD_MAX))
    client.ask(short)
    feed(client, Answer(short, Outcome.ANSWERED, b"yes"))
    assert list(client.results) == [beyond, short]
    assert isinstance(client.results[beyond], AnswerError)
    assert client.results[short] == b"yes"


@pytest.mark.parametrize(
    ("payload", "text", "counter"),
    [
        (encode_declared("Sold", "out", b'{"n": 1}'), "b: Sold: out", "ask_answered"),
        (b"shop.Sold: out", "b: shop.Sold: out", "ask_raised"),
    ],
)
def test_only_a_declared_error_counts_as_an_answer_and_hides_its_module(payload, text, counter):
    client = Client().accept()
    client.ask(8)
    feed(client, Answer(8, Outcome.RAISED, payload))
    assert str(client.results[8]) == text
    assert client.counted == [counter]


def test_a_nested_request_that_the_server_has_deferred_is_sent_again():
    client = Client().accept()
    client.ask(NESTED | 8, b"request")
    first = sent(client)
    feed(client, Answer(NESTED | 8, Outcome.FREE, b""))
    assert sent(client) == first


def test_the_trace_context_of_a_long_request_is_not_displaced_by_that_of_a_short_one():
    client = Client(payload_max=2 * LONG_CHUNK_BYTES).accept()
    client.ask(8, bytes(LONG_CHUNK_BYTES + 1), context=b"long")
    client.data_to_send()
    client.ask(16, context=b"short")
    assert sent(client) == [
        Piece(CONTROL, b"short"),
        Ask(16, "work", b""),
        Piece(CONTROL, b"long"),
        Piece(8, b"\0"),
    ]


@pytest.mark.parametrize(
    "frame",
    [
        pytest.param(Piece(8, b"more than announced"), id="too long"),
        pytest.param(Piece(8, b""), id="empty"),
        pytest.param(Answer(8, Outcome.ANSWERED, b"another"), id="a second response"),
    ],
)
def test_a_long_payload_must_go_on_as_it_was_announced(frame):
    client = Client().accept()
    client.ask(8)
    feed(client, Answer(8, Outcome.ANSWERED, b"", 5))
    with pytest.raises(DecodeError):
        feed(client, frame)
