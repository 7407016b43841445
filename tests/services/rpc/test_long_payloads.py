"""Long payloads, however their bytes are split between reads."""

import random
import tracemalloc

import pytest

from tests.runtime.raw_streams import encoded
from tests.services.rpc.ends import Client, sent
from trio_gossip._model.failures import Outcome
from trio_gossip.codec import DecodeError
from trio_gossip.codec.messages import Answer, Piece
from trio_gossip.services._rpc.channel import CONTROL, LONG_CHUNK_BYTES

ONE, TWO, THREE = (1 << 16) + 8, (1 << 16) + 16, (1 << 16) + 24
DATA = random.Random(0).randbytes(200_000)


def calling(*numbers):
    client = Client(payload_max=1_000_000).accept()
    for number in numbers:
        client.ask(number)
    sent(client)
    return client


def header(number, size):
    return Answer(number, Outcome.ANSWERED, b"", size)


@pytest.mark.history(30)
def test_interleaved_payloads_arrive_whole_as_bytes_however_the_reads_fall(gossip_seed):
    rng = random.Random(gossip_seed)
    client = calling(ONE, TWO, THREE)
    frames = [
        *(header(ONE, 200_000), header(TWO, 90_000)),
        *(Piece(ONE, DATA[:130_000]), Piece(TWO, DATA[:50_000])),
        Answer(THREE, Outcome.ANSWERED, b"short"),
        *(Piece(ONE, DATA[130_000:]), Piece(TWO, DATA[50_000:90_000])),
    ]
    unread = memoryview(encoded(frames))
    while unread:
        size = rng.choice([1, 5, 20, 3000, 17_000, 70_000, client.missing or 1])
        client.receive_data(unread[:size] if gossip_seed % 2 else bytes(unread[:size]))
        unread = unread[size:]
    assert client.results == {ONE: DATA, TWO: DATA[:90_000], THREE: b"short"}
    assert {type(result) for result in client.results.values()} == {bytes}
    assert client.missing == 0


def test_a_reader_learns_how_much_of_a_chunk_is_missing():
    client = calling(ONE)
    data = encoded([header(ONE, 200_000), Piece(ONE, DATA)])
    client.receive_data(data[:100])
    client.receive_data(data[100:1000])
    assert client.missing == len(data) - 1000


def test_a_chunk_beyond_the_announced_size_is_refused_before_its_data_arrives():
    client = calling(ONE)
    with pytest.raises(DecodeError):
        client.receive_data(encoded([header(ONE, 199_999), Piece(ONE, DATA)])[:100])


def test_a_few_bytes_do_not_allocate_the_size_that_they_announce():
    client = calling(ONE)
    data = encoded([header(ONE, 1_000_000), Piece(ONE, b"x")])
    tracemalloc.start()
    try:
        client.receive_data(data)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 500_000


def test_a_payload_outgrows_what_its_first_chunk_has_reserved():
    client = calling(ONE)
    frames = [header(ONE, 200_000), Piece(ONE, DATA[:10]), Piece(ONE, DATA[10:])]
    client.receive_data(encoded(frames))
    assert client.results == {ONE: DATA}


def test_the_rest_of_a_chunk_is_skipped_if_its_call_is_cancelled_meanwhile():
    client = calling(ONE, TWO)
    data = encoded([header(ONE, 200_000), Piece(ONE, DATA), Answer(TWO, Outcome.ANSWERED, b"next")])
    client.receive_data(data[:100])
    client.cancel(ONE)
    client.receive_data(data[100:])
    assert client.results == {TWO: b"next"}


def test_a_long_trace_context_is_passed_on_in_one_piece():
    client = calling()
    contexts = []
    client.on_context = contexts.append
    # No sender of ours spells the number in so long a form.
    body = b"\x84\x01\x18\x22" + bytes((0x18, CONTROL)) + b"\x5a\x00\x03\x0d\x40" + DATA
    data = len(body).to_bytes(4) + body
    client.receive_data(data[:100])
    client.receive_data(data[100:])
    assert contexts == [DATA]


@pytest.mark.parametrize(
    ("size", "is_lone"), [(LONG_CHUNK_BYTES, True), (LONG_CHUNK_BYTES + 1, False)]
)
def test_a_payload_is_a_lone_batch_only_if_one_chunk_holds_it(size, is_lone):
    client = calling()
    client.ask(ONE, bytes(size))
    assert client.has_lone_batch() is is_lone


def test_two_long_payloads_are_no_lone_batch_although_they_are_shorter_than_a_chunk():
    client = calling()
    for number in (ONE, TWO):
        client.send(Answer(number, Outcome.ANSWERED, bytes(20_000)))
    assert not client.has_lone_batch()
