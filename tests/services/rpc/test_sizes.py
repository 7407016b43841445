"""Requests, responses and items between both ends of a connection, at the sizes of their chunks."""

import operator

import pytest

from tests.runtime.raw_streams import frames_in
from tests.services.rpc.ends import Client
from tests.sizes import around, patterned
from trio_gossip import LocalProtocolError
from trio_gossip._model.failures import Outcome
from trio_gossip.codec.messages import Piece
from trio_gossip.services._rpc.channel import CHUNK_BYTES, LONG_CHUNK_BYTES, STREAM_BIT
from trio_gossip.services._rpc.items import _LENGTH, Inlet
from trio_gossip.services._rpc.responder import Responder
from trio_gossip.services._rpc.slots import Handler, Slots
from trio_gossip.services._rpc.window import STREAM_WINDOW_BYTES

PAYLOAD_MAX = 2 * LONG_CHUNK_BYTES + 1
NUMBER = 1 << 16


class Echo(Responder):
    """A server that responds with the request, or leaves a stream to the test."""

    def __init__(self, *, is_stream=False):
        slots = Slots(PAYLOAD_MAX, lambda _: None)
        slots.by_name = {"work": Handler(print, 1, is_stream=is_stream)}
        super().__init__(slots, "a", 1)
        slots.connections[self] = None
        self.call = None

    def start(self, call, request):
        self.call = call
        if call.outlet is None:
            self.finish(call, Outcome.ANSWERED, request.payload)
        return lambda: None


def exchange(client, server, cut=0):
    """Deliver what both ends have to send. Each batch is two reads, which meet at ``cut``."""
    for _ in range(20):
        for source, target in ((client, server), (server, client)):
            if source.has_data:
                data = source.data_to_send()
                target.receive_data(data[:cut])
                target.receive_data(data[cut:])


@pytest.mark.parametrize("cut", [0, 100, -1])
def test_a_request_and_its_response_arrive_whole(cut):
    for size in around(1, CHUNK_BYTES, LONG_CHUNK_BYTES, 2 * LONG_CHUNK_BYTES):
        client = Client(PAYLOAD_MAX).accept()
        server = Echo()
        payload = patterned(size)
        client.ask(NUMBER, payload)
        exchange(client, server, cut)
        assert client.results == {NUMBER: payload}
        assert (client.backlog, server.backlog, client.missing, server.missing) == (0, 0, 0, 0)


def test_a_request_one_byte_over_the_limit_is_refused():
    with pytest.raises(LocalProtocolError, match="over the limit"):
        Client(PAYLOAD_MAX).accept().ask(NUMBER, bytes(PAYLOAD_MAX + 1))


def open_stream():
    client = Client(PAYLOAD_MAX).accept()
    server = Echo(is_stream=True)
    inlet = Inlet(lambda function: function(), PAYLOAD_MAX)
    client.ask(NUMBER | STREAM_BIT, inlet=inlet)
    exchange(client, server)
    return client, server, inlet


def test_an_item_arrives_whole_without_waiting_for_the_next():
    boundaries = around(CHUNK_BYTES, 2 * CHUNK_BYTES, STREAM_WINDOW_BYTES, 2 * STREAM_WINDOW_BYTES)
    for size in (0, 1, *(each - _LENGTH.size for each in boundaries), PAYLOAD_MAX):
        client, server, inlet = open_stream()
        item = patterned(size)
        server.call.outlet.put(item, operator.call)
        items = []
        for _ in range(size // CHUNK_BYTES + 1):
            exchange(client, server)
            items += inlet.take()
        assert items == [item]


def test_a_handler_waits_once_it_has_filled_the_window():
    for size in around(STREAM_WINDOW_BYTES):
        _, server, _ = open_stream()
        may_go_on = server.call.outlet.put(bytes(size - _LENGTH.size), operator.call)
        assert may_go_on == (size < STREAM_WINDOW_BYTES)


def test_an_item_one_byte_over_the_limit_is_refused():
    _, server, _ = open_stream()
    with pytest.raises(ValueError, match="over the limit"):
        server.call.outlet.put(bytes(PAYLOAD_MAX + 1), operator.call)


@pytest.mark.parametrize(
    ("sizes", "batches"),
    [
        ([30_000] * 10, [[30_000] * 8, [30_000] * 2]),
        ([30_000, LONG_CHUNK_BYTES - 30_000], [[30_000, LONG_CHUNK_BYTES - 30_000]]),
        ([30_001, LONG_CHUNK_BYTES - 30_000], [[30_001], [LONG_CHUNK_BYTES - 30_000]]),
        ([LONG_CHUNK_BYTES + 1, 30_000], [[LONG_CHUNK_BYTES], [30_000, 1]]),
        ([30_000, LONG_CHUNK_BYTES, 30_000], [[30_000], [LONG_CHUNK_BYTES], [30_000]]),
    ],
)
def test_chunks_share_a_batch_in_their_turn_up_to_the_size_of_the_longest_chunk(sizes, batches):
    client = Client(PAYLOAD_MAX).accept()
    for index, size in enumerate(sizes):
        client.ask(NUMBER * (index + 1), bytes(size))
    chunk_sizes = []
    while client.has_data:
        frames = frames_in(client.data_to_send())
        chunk_sizes.append([len(frame.data) for frame in frames if isinstance(frame, Piece)])
    assert chunk_sizes == batches
