"""The records and batches of a topic's connection, at their boundaries."""

import pytest

from tests.sizes import around, cuts_near, patterned
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec.messages import ServiceAnswer
from trio_gossip.services._topics.wire import (
    _BODY_BYTES,
    BATCH_BYTES,
    HEADER,
    MESSAGE,
    PAYLOAD_BYTES_MAX,
    UNSENT_BYTES_MAX,
    TopicChannel,
    pack_batch,
    split_answer,
    unpack_batch,
)


class End(TopicChannel):
    def __init__(self):
        super().__init__(1)
        self.bodies = []

    def on_record(self, _kind, _number, _stamp, body):
        self.bodies.append(body)


def test_records_arrive_whole_however_they_fill_their_batches():
    sizes = [size - HEADER.size for size in around(BATCH_BYTES, BATCH_BYTES - HEADER.size)]
    for size in (0, 1, *sizes, PAYLOAD_BYTES_MAX):
        writer = End()
        reader = End()
        bodies = [patterned(size), b"", b"last"]
        for body in bodies:
            writer.queue(MESSAGE, 0, body=body)
        for _ in bodies:
            reader.receive_data(writer.data_to_send())
        assert reader.bodies == bodies
        assert (writer.unsent, writer.has_data) == (0, False)


@pytest.mark.parametrize("body", [b"", b"body"])
def test_a_record_is_delivered_with_its_last_byte_wherever_a_read_ends(body):
    record = HEADER.pack(MESSAGE, 0, 0, len(body)) + body
    for start, rest in cuts_near(record * 2, 1, HEADER.size, len(record), 2 * len(record)):
        reader = End()
        reader.receive_data(start)
        assert reader.bodies == [body] * (len(start) // len(record))
        reader.receive_data(rest)
        assert (reader.bodies, reader.missing) == ([body, body], 0)


def test_the_longest_body_is_awaited_and_a_longer_one_refused():
    reader = End()
    reader.receive_data(HEADER.pack(MESSAGE, 0, 0, _BODY_BYTES))
    assert reader.missing == _BODY_BYTES
    with pytest.raises(DecodeError, match="frame_length"):
        End().receive_data(HEADER.pack(MESSAGE, 0, 0, _BODY_BYTES + 1))


@pytest.mark.parametrize("size", around(UNSENT_BYTES_MAX))
def test_a_connection_is_cut_only_once_too_much_is_unsent(size):
    writer = End()
    writer.queue(MESSAGE, 0, body=bytes(size - HEADER.size))
    assert writer.is_closed == (size > UNSENT_BYTES_MAX)


@pytest.mark.parametrize("payloads", [[], [b""], [b"a", b"", b"bc"]])
def test_a_batch_is_read_only_at_its_exact_length(payloads):
    body = pack_batch(payloads)
    assert unpack_batch(body) == payloads
    for wrong in (body[:-1], body + b"\0"):
        with pytest.raises(DecodeError):
            unpack_batch(wrong)


def test_the_first_frame_is_taken_with_its_last_byte_and_leaves_the_rest():
    answer = ServiceAnswer(b"hello")
    data = NativeCodec().encode_frame(answer)
    for size in range(len(data)):
        assert split_answer(data[:size]) == (None, data[:size])
    for rest in (b"", b"x"):
        assert split_answer(data + rest) == (answer, rest)
