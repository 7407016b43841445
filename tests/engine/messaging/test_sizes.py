"""Reliable messages and broadcasts, at the sizes of their chunks, packets and parcels."""

import math

import pytest

from tests.engine.bench import Bench
from tests.sizes import around, patterned
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import MessageReceived
from trio_gossip.codec._native.codec import CHUNK_BYTES
from trio_gossip.codec.messages import LAZY_PUSH_BYTES_MAX, Announce, Broadcast
from trio_gossip.testing import Simulation


def test_a_reliable_message_arrives_whole_in_the_fewest_chunks():
    sender = Bench(name="s")
    sender.know("r")
    receiver = Bench(name="r")
    for size in around(1, CHUNK_BYTES, 2 * CHUNK_BYTES):
        payload = patterned(size)
        sender.do("send_reliable", "r", payload, token=size)
        exchange = sender.opened()[-1].exchange
        sender.do("exchange_opened", exchange)
        opening, *chunks = sender.frames_sent(exchange)
        assert len(chunks) == math.ceil(size / CHUNK_BYTES)
        receiver.frames(receiver.accept("s"), opening, *chunks)
        assert receiver.seen(MessageReceived)[-1].payload == payload


def test_a_broadcast_is_announced_only_above_the_size_for_lazy_push():
    bench = Bench(lazy_bytes=100)
    bench.know("a")
    for size in around(100):
        bench.do("broadcast", patterned(size))
    bench.wait(0.5)
    assert {len(message.payload) for message in bench.messages(Broadcast)} == {99, 100}
    assert {message.size for message in bench.messages(Announce)} == {101}


def test_a_broadcast_arrives_whole_up_to_the_size_of_a_parcel():
    world = Simulation(0)
    for name in "ab":
        world.start(name)
    world.join("b", "a")
    assert world.run_until(world.agree, 20.0)
    payloads = [patterned(size) for size in (0, 1, LAZY_PUSH_BYTES_MAX - 1, LAZY_PUSH_BYTES_MAX)]
    for payload in payloads:
        world.do("a", "broadcast", payload)
        world.run(1.0)
    assert [message.payload for message in world.processes["b"].seen(MessageReceived)] == payloads


def test_the_longest_broadcast_that_is_accepted_without_lazy_push_fills_a_packet():
    bench = Bench(lazy_bytes=LAZY_PUSH_BYTES_MAX)
    bench.know("a")
    with pytest.raises(LocalProtocolError, match="does not fit a packet") as refused:
        bench.do("broadcast", bytes(2000))
    longest = int(str(refused.value).split()[-2])
    with pytest.raises(LocalProtocolError, match="does not fit a packet"):
        bench.do("broadcast", bytes(longest + 1))
    bench.do("broadcast", patterned(longest))
    bench.wait(0.5)
    assert {message.payload for message in bench.messages(Broadcast)} == {patterned(longest)}
