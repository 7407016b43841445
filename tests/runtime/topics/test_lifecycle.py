"""Topics at start, at shutdown, in a rolling update and with bad input, in virtual time."""

import asyncio
import gc

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.topics.reading import counters, read
from trio_gossip import Gap, LocalProtocolError
from trio_gossip._runtime.topics.flush import STALLED_SECONDS
from trio_gossip._runtime.topics.gateway import Topics
from trio_gossip.testing import AsyncioNetwork


@pytest.mark.long
async def test_by_default_a_gap_is_counted_and_logged_but_not_yielded(gossip_network, caplog):
    async with gossip_network.clusters("a", "b") as (a, b):
        with b.subscribe("t") as messages:
            await trio.sleep(0.1)
            a = await gossip_network.restart("a")
            a.publish_json("t", {"n": 1})
            assert (await anext(messages)).json() == {"n": 1}
        assert counters(b)["topic_gap"] == counters(b)["topic_delivered"] == 1
        assert counters(a)["topic_published"] == 1
        assert "may have missed messages from a (gone)" in caplog.text


@pytest.mark.long
async def test_messages_published_by_a_handler_during_the_drain_are_delivered(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:

        @a.answers("work")
        async def work(_):
            await trio.sleep(0.6 * a.config.drain_timeout)  # beyond the first flush
            for number in range(20):
                a.publish("t", bytes([number]) * 100_000)

        with b.subscribe("t", gaps=True) as messages:
            nursery.start_soon(b.ask, "a", "work")
            await trio.sleep(0.1)
            await a.leave()
            await gossip_network.crash("a")
            assert await read(messages) == [bytes([n]) * 100_000 for n in range(20)]
            assert "drain_cut" not in counters(a)


@pytest.mark.long
async def test_a_rolling_update_under_load_has_no_gap(gossip_network):
    net, sent = gossip_network, {"a": [], "b": []}

    async def publish(cluster, seconds):
        numbers = sent[cluster.local.name]
        with trio.move_on_after(seconds):
            while True:
                cluster.publish(cluster.local.name, b"%d" % len(numbers))
                numbers.append(b"%d" % len(numbers))
                await trio.sleep(0.02)

    async with net.clusters("reader", "a", "b") as (reader, *_):
        net.set_faults(latency=(0.001, 0.02))
        with reader.subscribe("a", gaps=True) as of_a, reader.subscribe("b", gaps=True) as of_b:
            for name in "abab":
                await publish(net.cluster_of(name), 0.3)
                await net.cluster_of(name).leave()
                await publish(await net.restart(name), 0.1)
            assert (await read(of_a, 15), await read(of_b)) == (sent["a"], sent["b"])


@pytest.mark.long
async def test_a_member_publishes_again_after_it_has_rejoined(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with b.subscribe("t", gaps=True) as messages:
            a.publish("t", b"1")
            await a.leave()
            await a.join([gossip_network.address("b")])
            a.publish("t", b"2")
            assert await read(messages) == [b"1", b"2"]


@pytest.mark.long
async def test_a_drain_waits_briefly_for_a_paused_subscriber_and_not_for_others(gossip_network):
    async with gossip_network.clusters("a", "b", "c", "d") as (a, b, c, d):
        with b.subscribe("t", gaps=True) as messages:
            await trio.sleep(0.1)
            for publisher, most in ((c, 0.1), (a, STALLED_SECONDS + 0.2)):
                publisher.publish("t", b"last")
                if publisher is a:
                    gossip_network.pause("b")
                began = trio.current_time()
                await driver_of(publisher).features.draining.drain()
                assert trio.current_time() - began < most
            gossip_network.resume("b")
            assert await read(messages, 0.1) == [b"last"] * 2
        assert "drain_cut" not in counters(a) | counters(c) | counters(d)


@pytest.mark.long
async def test_a_member_that_never_published_leaves_without_a_gap(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with a.subscribe("t", gaps=True) as messages:
            gossip_network.set_faults(latency=0.01)
            async with gossip_network.cluster("visitor") as visitor:
                await visitor.join([gossip_network.address("a")])
                await visitor.leave()
            assert await read(messages, 15) == []


@pytest.mark.long
async def test_a_member_without_the_capability_gets_no_connection_until_it_has_it(
    gossip_network, monkeypatch
):
    async with gossip_network.clusters("new") as (new,):
        monkeypatch.setattr(Topics, "capabilities", 0)
        with new.subscribe("t", gaps=True) as messages:
            async with gossip_network.cluster("old", join="new") as old:
                await trio.sleep(1)
                assert driver_of(old).features.topics.hub is None
                monkeypatch.undo()
                updated = await gossip_network.restart("old")
                updated.publish("t", b"updated")
                assert await read(messages, 5) == [b"updated"]


@pytest.mark.long
async def test_a_member_that_uses_no_topics_does_not_load_the_service(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        a.publish("t", b"nobody listens")
        await a.leave()
        assert driver_of(b).features.topics.hub is None


async def test_a_garbage_collected_subscription_is_closed(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        a.subscribe("t")
        gc.collect(0)
        await trio.sleep(0.01)
        assert not driver_of(a).features.topics.hub.subscriber.by_topic


async def test_bad_input_raises_and_leaves_nothing_behind(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        for topic in ("", "x" * 256, "a\nb", "\ud800"):
            with pytest.raises(LocalProtocolError, match="the topic"):
                a.publish(topic, b"")
            with pytest.raises(LocalProtocolError, match="the topic"):
                a.subscribe("good", topic)
        with pytest.raises(TypeError, match="must be a str"):
            a.subscribe(["a", "b"])
        with pytest.raises(TypeError, match="must be bytes"):
            a.publish("t", "text")
        with pytest.raises(LocalProtocolError, match="at most 1048576 bytes"):
            a.publish("t", bytes(2**20 + 1))
        with pytest.raises(LocalProtocolError, match="limit"):
            a.subscribe("t", limit=0)
        assert not driver_of(a).features.topics.hub.subscriber.by_topic
    with pytest.raises(LocalProtocolError, match="has stopped"):
        a.publish("t", b"")


@pytest.mark.parametrize("wire", ["memberlist", "serf"])
async def test_the_memberlist_and_serf_wires_reject_publish_and_subscribe(gossip_network, wire):
    async with gossip_network.clusters("a", wire=wire) as (a,):
        for use in (lambda: a.publish("t", b""), lambda: a.subscribe("t")):
            with pytest.raises(LocalProtocolError, match=f"wire='{wire}' does not support topics"):
                use()


@pytest.mark.long
async def test_each_crashed_publisher_has_its_own_gap(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (_, _, c):
        with c.subscribe("t", gaps=True) as messages:
            await trio.sleep(1)
            for name in "ab":
                await gossip_network.crash(name)
                await c.wait_member(name, state="failed")
            assert await read(messages) == [Gap("a", "gone"), Gap("b", "gone")]


@pytest.mark.long
def test_topics_work_on_the_asyncio_network():
    network = AsyncioNetwork()

    async def main():
        async with network.clusters("a", "b", "c") as (a, b, c):
            with c.subscribe("t", gaps=True) as messages:
                a.publish("t", b"1")
                await a.leave()
                assert (await anext(messages)).payload == b"1"
                b.publish("t", b"2")
                assert (await anext(messages)).payload == b"2"
                await network.crash("b")
                assert await asyncio.wait_for(anext(messages), 60) == Gap("b", "gone")

    network.run(main)
