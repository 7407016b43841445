"""How messages pass between the member's thread and the program's, at the worst moments."""

import asyncio
from collections import deque
from types import SimpleNamespace

import pytest

from tests.runtime.scripted_cluster import ScriptedCluster
from trio_gossip import TopicMessage
from trio_gossip._api.blocking.backends import ThreadBackend
from trio_gossip._api.blocking.topics import STREAK_MAX, BlockingMessages, TopicsProxy
from trio_gossip.services._topics.queue import MessageQueue

MESSAGE = TopicMessage("t", "a", b"")
SOON = 5


def subscription():
    """Return a queue, and its reader. No member runs, so nothing wakes that reader."""
    queue = MessageQueue(10**6, yields_gaps=False)
    thread = SimpleNamespace(check_process=lambda: None)
    return queue, BlockingMessages(thread, SimpleNamespace(_queue=queue), ThreadBackend(SOON))


async def read_async(messages):
    async with asyncio.timeout(SOON):
        return await anext(messages, "the end")


@pytest.mark.parametrize("item", [MESSAGE, "the end"], ids=["a message", "the end"])
@pytest.mark.parametrize("reader", ["thread", "task"])
def test_what_arrives_just_before_a_reader_waits_is_not_overlooked(reader, item):
    queue, messages = subscription()

    class LateWaiters(deque):
        def append(self, waiter):
            if item is MESSAGE:
                queue.put([MESSAGE], 0)
            else:
                queue.is_ended = True
            super().append(waiter)

    queue.waiters = LateWaiters()
    found = next(messages, "the end") if reader == "thread" else asyncio.run(read_async(messages))
    assert found == item
    assert not queue.waiters


def test_a_long_backlog_lets_other_asyncio_tasks_run():
    queue, messages = subscription()
    queue.put([MESSAGE] * STREAK_MAX, 0)

    async def main():
        other = asyncio.Event()
        asyncio.get_running_loop().call_soon(other.set)
        for _ in range(STREAK_MAX):
            await anext(messages)
        return other.is_set()

    assert asyncio.run(main())


async def test_a_burst_from_a_thread_does_not_wait_for_the_member_and_wakes_it_once(nursery):
    me = await ScriptedCluster.start(nursery)
    me.features.topics.load()
    posted = []
    thread = SimpleNamespace(check_running=lambda: None, soon=posted.append)
    proxy = TopicsProxy(thread, me.cluster, None)
    for _ in range(3):
        proxy.publish("t", b"")
    (flush,) = posted
    flush()
    assert me.counters["topic_published"] == 3
