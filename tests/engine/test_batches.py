"""A backlog of service updates is sent in batches of packets, within the usual limits."""

from collections import Counter
from itertools import groupby

import pytest

from tests.engine.bench import Bench, address_of
from trio_gossip.codec.messages import ServiceNews
from trio_gossip.engine._gossip import BATCH_PACKETS

SERVICE = 7


def resting(members=20, **changes):
    """Return an engine that knows other members and has nothing left to gossip."""
    bench = Bench(**changes)
    names = [f"n{number}" for number in range(members)]
    bench.know(*names)
    bench.answer(*names)
    bench.wait(5.0)
    bench.clear()
    return bench


def queue_updates(bench, count, size=50, source=None):
    """Queue ``count`` distinct service updates, and return their payloads."""
    context = bench.engine._context
    bench.do("handle_timeout")
    context.source = None if source is None else address_of(source)
    payloads = [number.to_bytes(size, "big") for number in range(count)]
    for payload in payloads:
        bench.engine._components.requests.enqueue_broadcast(
            SERVICE, payload, payload, is_ours=False
        )
    context.source = None
    return payloads


def batches(bench):
    """Return the packets of service updates, grouped by recipient and time of sending."""
    updates = [sent for sent in bench.sent if isinstance(sent.messages[0], ServiceNews)]
    return [list(run) for _, run in groupby(updates, lambda sent: (sent.address, sent.at))]


@pytest.mark.long
def test_a_backlog_is_sent_in_batches_with_the_usual_number_of_copies():
    bench = resting()
    payloads = queue_updates(bench, 500)
    bench.wait(5.0)
    copies = Counter(message.payload for message in bench.messages(ServiceNews))
    assert copies == dict.fromkeys(payloads, 8)
    sizes = [len(batch) for batch in batches(bench)]
    assert max(sizes) == BATCH_PACKETS
    assert sum(sizes) > 3 * len(sizes)


def test_no_message_is_twice_in_one_batch():
    bench = resting()
    queue_updates(bench, 74)  # the third packet is not quite full
    bench.wait(0.01)
    assert max(map(len, batches(bench))) == 3
    for batch in batches(bench):
        payloads = [message.payload for sent in batch for message in sent.messages]
        assert len(payloads) == len(set(payloads))


def test_batches_respect_the_token_buckets_and_the_packet_limit_per_round():
    bench = resting(eager_burst=2, eager_rate=1.0, eager_full_burst=3, eager_full_rate=1.0)
    queue_updates(bench, 500)
    bench.wait(0.01)
    assert sum(map(len, batches(bench))) == 2 + 3
    bench.clear()
    bench.wait(0.3)
    rounds = Counter(sent.at for batch in batches(bench) for sent in batch)
    assert set(rounds.values()) == {bench.config.cold_packets}


def test_updates_are_not_batched_while_a_broadcast_is_queued():
    bench = resting()
    queue_updates(bench, 200)
    bench.do("broadcast", b"x")
    bench.wait(0.01)
    assert {len(batch) for batch in batches(bench)[:8]} == {1}


def test_rounds_without_eager_copies_have_no_batches():
    bench = resting(eager_copies=0)
    queue_updates(bench, 200)
    bench.wait(1.0)
    assert {len(batch) for batch in batches(bench)} == {1}


@pytest.mark.parametrize("settings", [{}, {"eager_copies": 0}], ids=["eager", "rounds"])
@pytest.mark.parametrize("size", [50, 1000])
def test_a_backlog_from_the_only_peer_does_not_block_local_updates(size, settings):
    bench = resting(members=1, **settings)
    queue_updates(bench, 40, size, source="n0")
    bench.engine._components.requests.enqueue_broadcast(SERVICE, "key", b"ours", is_ours=True)
    bench.wait(5.0)
    copies = bench.engine._context.queue.pace.copies
    assert bench.messages(ServiceNews) == [ServiceNews(SERVICE, b"ours")] * copies
    assert not bench.engine._context.queue.service
