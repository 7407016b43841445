"""What a subscription's queue accepts at its limits, and which losses count as one gap."""

import pytest

from trio_gossip._model.topics import Gap, TopicMessage
from trio_gossip.services._topics import queue as queue_module
from trio_gossip.services._topics.queue import ITEM_OVERHEAD, MessageQueue

MESSAGE = TopicMessage("t", "a", b"")
SLOW = Gap("a", "slow")
OTHER = Gap("b", "slow")


def put(queue, count=1):
    return queue.put([MESSAGE] * count, ITEM_OVERHEAD * count)


def test_a_message_over_the_limit_is_accepted_only_alone():
    queue = MessageQueue(1, yields_gaps=True)
    assert [put(queue, 2), put(queue, 2)] == [1, 0]


@pytest.mark.parametrize("yields_gaps", [False, True])
def test_losses_are_one_gap_until_a_message_fits_again(yields_gaps):
    queue = MessageQueue(2 * ITEM_OVERHEAD, yields_gaps=yields_gaps)
    put(queue, 2)
    assert queue.put_gap(SLOW)
    assert put(queue) == 0
    assert not queue.put_gap(SLOW)
    queue.pop()
    queue.pop()
    assert put(queue) == 1
    assert queue.put_gap(SLOW)


def test_gaps_that_were_read_do_not_stand_for_later_ones(monkeypatch):
    monkeypatch.setattr(queue_module, "GAPS_MAX", 1)
    queue = MessageQueue(1, yields_gaps=True)
    queue.put_gap(SLOW)
    queue.pop()
    queue.put_gap(OTHER)
    assert list(queue.items) == [OTHER]


def test_the_losses_of_senders_that_the_queue_cannot_remember_are_each_counted(monkeypatch):
    monkeypatch.setattr(queue_module, "GAPS_MAX", 1)
    queue = MessageQueue(1, yields_gaps=False)
    assert [queue.put_gap(gap) for gap in (SLOW, SLOW, OTHER, OTHER)] == [True, False, True, True]
