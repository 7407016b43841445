"""Topics when one name is used by several processes in a row, in virtual time."""

from unittest.mock import Mock

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.topics.reading import read
from trio_gossip import Gap
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import ServiceAnswer
from trio_gossip.services._topics.publisher import Publisher
from trio_gossip.services._topics.subscriber import FeedChannel, Subscriber


@pytest.mark.long
@pytest.mark.parametrize("has_third_run", [False, True])
async def test_a_publisher_process_missed_by_a_paused_subscriber_yields_a_gap(
    gossip_network, has_third_run
):
    net = gossip_network
    async with net.clusters("seed", "reader", "script") as (_, reader, script):
        with reader.subscribe("t", gaps=True) as messages:
            script.publish("t", b"first")
            await script.leave()
            net.pause("reader")
            script = await net.restart("script")
            script.publish("t", b"second")
            await script.leave()
            await (net.restart("script") if has_third_run else net.crash("script"))
            net.resume("reader")
            assert await read(messages, 15) == [b"first", Gap("script", "gone")]


@pytest.mark.long
@pytest.mark.parametrize("latency", [0.001, 0.05])
async def test_a_restart_after_a_drain_yields_no_gap_even_without_a_leave(gossip_network, latency):
    async with gossip_network.clusters("a", "b") as (a, b):
        gossip_network.set_faults(latency=latency)
        with b.subscribe("t", gaps=True) as messages:
            a.publish("t", b"old")
            await driver_of(a).features.draining.drain()
            a = await gossip_network.restart("a")
            a.publish("t", b"new")
            assert await read(messages, 15) == [b"old", b"new"]


@pytest.mark.long
async def test_a_crash_after_a_graceful_restart_is_a_gap(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with b.subscribe("t", gaps=True) as messages:
            await trio.sleep(0.1)
            await a.leave()
            await gossip_network.restart("a")
            await gossip_network.restart("a")
            assert await read(messages) == [Gap("a", "gone")]


@pytest.mark.parametrize("is_unfollowed", [False, True])
def test_a_publisher_that_returns_after_a_replacement_causes_no_duplicates(is_unfollowed):
    subscriber = Subscriber("b", lambda: 1.0, Mock())
    queue = subscriber.open(1000, yields_gaps=False)
    subscriber.add(queue, "t")
    first, substitute = (Publisher(Subscriber("a", lambda: 1.0, Mock()), life) for life in (1, 2))
    for publisher, payload in ((first, b"before"), (substitute, b"meanwhile"), (first, b"after")):
        publisher.publish([("t", payload)])
        feed = subscriber.feeds.get("a") or subscriber.follow("a")
        channel = FeedChannel(subscriber, feed)
        feed.connect(channel)
        reader, hello = publisher.accept("b", 1)
        channel.receive_data(NativeCodec().encode_frame(ServiceAnswer(hello)))
        reader.receive_data(channel.data_to_send())
        channel.receive_data(reader.data_to_send())
        if is_unfollowed:
            subscriber.unfollow(feed, has_failed=True)
    assert [message.payload for message in queue.items] == [b"before", b"meanwhile", b"after"]
