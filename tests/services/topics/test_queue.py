"""The bytes that a subscription's queue charges, which only its writer may count."""

import random

import pytest

from trio_gossip._model.topics import Gap, TopicMessage
from trio_gossip.services._topics.queue import ITEM_OVERHEAD, MessageQueue

LIMIT = 2000


def cost(item):
    return ITEM_OVERHEAD + (0 if isinstance(item, Gap) else len(item.payload))


@pytest.mark.history(3)
def test_a_queue_accepts_exactly_what_fits_although_its_readers_count_nothing(gossip_seed):
    rng = random.Random(gossip_seed)
    queue = MessageQueue(LIMIT, yields_gaps=True)
    for step in range(500):
        sizes = [rng.randrange(300) for _ in range(rng.randint(1, 5))]
        messages = [TopicMessage("t", "a", bytes(size)) for size in sizes]
        room = LIMIT - sum(map(cost, queue.items))
        totals = [sum(map(cost, messages[: at + 1])) for at in range(len(messages))]
        assert queue.put(messages, totals[-1]) == sum(total <= room for total in totals)
        if rng.random() < 0.2:
            queue.put_gap(Gap(str(step), "gone"))
        for _ in range(min(len(queue.items), rng.randrange(6))):
            queue.items.popleft()


def test_a_queue_that_gets_only_gaps_does_not_remember_those_that_were_read():
    queue = MessageQueue(LIMIT, yields_gaps=True)
    queue.put_gap(Gap("first", "gone"))
    for number in range(100):
        queue.put_gap(Gap(str(number), "gone"))
        queue.pop()
    assert len(queue._costs) == 2
