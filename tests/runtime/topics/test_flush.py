"""``flush_topics``, and the gaps that a crash causes afterwards, in virtual time."""

from contextlib import asynccontextmanager

import pytest
import trio

from tests.contrib.worker import lose_hints
from tests.drivers import driver_of
from tests.runtime.topics.reading import break_streams, counters, read
from trio_gossip import Gap
from trio_gossip._runtime.topics.flush import TopicFlush
from trio_gossip.services._topics import log, wire

GONE = Gap("a", "gone")


async def end_process(network, cluster):
    """Crash a member whose host closes its connections in order, as it does after ``os._exit``."""
    break_streams(cluster)
    await trio.sleep(0.001)
    await network.crash(cluster)


@pytest.mark.long
@pytest.mark.parametrize("is_connected", [False, True])
async def test_a_flush_delivers_to_subscriptions_that_have_not_spread(
    gossip_network, is_connected, monkeypatch
):
    lose_hints(monkeypatch.setattr)
    async with gossip_network.clusters("a", "b", "no-subscriber") as (a, b, _):
        with b.subscribe(gaps=True) as messages:
            if is_connected:
                messages.add("other")
                await trio.sleep(1)
            gossip_network.set_faults(latency=0.02)
            messages.add("t")
            a.publish("t", b"1")
            assert await a.flush_topics() == ()
            assert counters(b)["topic_delivered"] == 1


@pytest.mark.long
async def test_a_process_that_ends_after_a_flush_causes_no_gap(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        with b.subscribe("t", gaps=True) as messages:
            for payload in (b"1", b"2"):
                a.publish("t", payload)
                await a.flush_topics()
            await end_process(gossip_network, a)
            assert await read(messages, 30) == [b"1", b"2"]
            assert len(b.members()) == 1


@pytest.mark.long
@pytest.mark.parametrize("how", ["publishes", "is cut off", "is reset", "disconnects"])
async def test_a_process_that_may_have_published_after_a_flush_causes_a_gap(gossip_network, how):
    async with gossip_network.clusters("a", "b") as (a, b):
        with b.subscribe("t", gaps=True) as messages:
            a.publish("t", b"1")
            await a.flush_topics()
            if how == "publishes":
                a.publish("a topic that b may be about to announce", b"2")
                await trio.sleep(0.001)
                await end_process(gossip_network, a)
            elif how == "is cut off":
                break_streams(a)
                await trio.sleep(0.001)
                gossip_network.isolate(a)
                a.publish("t", b"2")
            elif how == "is reset":  # its host may have dropped what it had not sent yet
                await gossip_network.crash(a)
            else:  # as when it has declared the subscriber failed
                driver_of(a).features.topics.hub.publisher.disconnect("b")
                a.publish("t", b"2")
                await end_process(gossip_network, a)
            assert await read(messages, 30) == [b"1", GONE]


@pytest.mark.long
async def test_a_stalled_subscriber_is_reported_and_delays_only_one_flush(gossip_network):
    async with gossip_network.clusters("a", "b", "c", probe_interval=30) as (a, b, c):
        with b.subscribe("t", gaps=True) as messages, c.subscribe("t"):
            await trio.sleep(0.1)
            with gossip_network.pause(b):
                a.publish("t", b"1")
                assert await a.flush_topics() == ("b",)
                a.publish("t", b"2")
                with trio.fail_after(1):
                    assert await a.flush_topics() == ("b",)
            assert await read(messages) == [b"1", b"2"]
            gossip_network.set_faults(latency=0.2)
            a.publish("t", b"3")
            assert await a.flush_topics() == ()


@pytest.mark.long
async def test_a_subscriber_that_fails_during_a_flush_is_reported(gossip_network):
    async with gossip_network.clusters("a", "b", stream_timeout=100) as (a, b):
        gossip_network.isolate(b)
        a.publish("t", b"1")
        assert await a.flush_topics() == ("b",)
        assert len(a.members()) == 1


@pytest.mark.long
async def test_a_member_without_subscriptions_is_asked_only_once(gossip_network, monkeypatch):
    asked, query = [], TopicFlush._query_subscriptions
    monkeypatch.setattr(
        TopicFlush, "_query_subscriptions", lambda *both: asked.append(both) or query(*both)
    )
    async with gossip_network.clusters("a", "b") as (a, b):
        for _ in range(3):
            a.publish("t", b"unheard")
            await a.flush_topics()
        assert len(asked) == 1
        await trio.sleep(1)
        with b.subscribe("t"):
            await trio.sleep(1)
            break_streams(a)
            await trio.sleep(0.001)
            a.publish("t", b"1")
            await a.flush_topics()
            assert counters(b)["topic_delivered"] == 1


async def test_a_flush_waits_for_the_first_join(gossip_network):
    net = gossip_network
    async with net.cluster("a") as a, net.cluster("b") as b, trio.open_nursery() as nursery:
        with b.subscribe("t"):
            net.set_faults(latency=0.5)
            nursery.start_soon(a.join, [str(net.address(b))])
            await trio.sleep(0.1)
            a.publish("t", b"1")
            assert await a.flush_topics() == ()
            assert counters(b)["topic_delivered"] == 1


@pytest.mark.long
@pytest.mark.parametrize("fate", ["is cut off", "returns", "ends"])
async def test_publishing_past_a_subscriber_that_may_be_running_is_counted(
    gossip_network, fate, caplog
):
    async with gossip_network.clusters("a", "b") as (a, b):
        with b.subscribe("t"):
            await trio.sleep(1)
            if fate == "ends":
                await gossip_network.crash(b)
            else:
                gossip_network.isolate(b)
            await trio.sleep(30)
            assert len(a.members()) == 1
            if fate == "returns":
                gossip_network.heal()
                await a.wait_member("b")
            for _ in range(2):
                a.publish("t", b"1")
                await a.flush_topics()
            assert counters(a).get("topic_stranded", 0) == (fate == "is cut off")
            assert ("subscribers that were declared failed (b)" in caplog.text) == (
                fate == "is cut off"
            )


@pytest.mark.long
async def test_a_first_subscription_that_a_flush_did_not_wait_for_gets_a_gap(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        a.publish("t", b"unheard")
        await a.flush_topics()
        await trio.sleep(1)
        gossip_network.set_faults(latency=0.02)
        with b.subscribe("t", gaps=True) as messages:
            a.publish("t", b"1")
            assert await a.flush_topics() == ()
            await end_process(gossip_network, a)
            assert await read(messages, 30) == [GONE]


@asynccontextmanager
async def outrun_subscriber(network, monkeypatch):
    """Yield a publisher that has just dropped messages for ``b`` but not for ``c``, and ``b``."""
    monkeypatch.setattr(log, "LOG_BYTES_MAX", 10_000)
    monkeypatch.setattr(wire, "UNSENT_BYTES_MAX", 20_000)
    async with network.clusters("a", "b", "c") as (a, b, c):
        with b.subscribe("t"), c.subscribe("quiet"):
            await trio.sleep(2)
            for _ in range(30):
                a.publish("t", bytes(1000))
            yield a, b


@pytest.mark.long
async def test_concurrent_flushes_name_a_gap_and_the_next_one_does_not(gossip_network, monkeypatch):
    named = []

    async def flush():
        named.append(await a.flush_topics())

    async with outrun_subscriber(gossip_network, monkeypatch) as (a, _):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(flush)
            nursery.start_soon(flush)
        a.publish("t", b"fits")
        await flush()
    assert named == [("b",), ("b",), ()]


@pytest.mark.long
@pytest.mark.parametrize("meanwhile", ["nothing", "a partition"])
async def test_a_flush_names_a_gap_after_the_log_has_emptied(
    gossip_network, monkeypatch, meanwhile
):
    monkeypatch.setattr(log, "LOG_SECONDS", 15.0)
    async with outrun_subscriber(gossip_network, monkeypatch) as (a, b):
        await trio.sleep(5)
        if meanwhile == "a partition":
            gossip_network.isolate(b)
            await trio.sleep(a.config.reap_time + log.LOG_SECONDS)
            assert len(a.members()) == 2
            gossip_network.heal()
            await gossip_network.wait_agreed()
        await trio.sleep(2 * log.LOG_SECONDS)
        assert await a.flush_topics() == ("b",)


@pytest.mark.long
async def test_a_flush_does_not_name_a_member_that_has_left_since_its_gap(
    gossip_network, monkeypatch
):
    async with outrun_subscriber(gossip_network, monkeypatch) as (a, b):
        await trio.sleep(5)
        gaps = driver_of(a).features.topics.hub.publisher.gaps
        assert list(gaps) == ["b"]
        await b.leave()
        await trio.sleep(1)
        assert await a.flush_topics() == ()
        assert not gaps


@pytest.mark.long
async def test_a_flush_names_a_subscriber_that_cannot_connect_to_get_its_gap(
    gossip_network, monkeypatch
):
    async with outrun_subscriber(gossip_network, monkeypatch) as (a, b):
        gossip_network.pause(b)
        assert await a.flush_topics() == ("b",)
        assert driver_of(a).features.topics.hub.publisher.log.size == 0
        gossip_network.resume(b)
