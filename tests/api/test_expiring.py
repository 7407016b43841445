"""Expiring maps as a program sees them, on trio, asyncio and threads."""

import asyncio
import inspect
import math
import threading
from datetime import timedelta

import pytest
from prometheus_client import generate_latest

from tests.api.scraping import registered, samples, troubles
from trio_gossip import (
    ClusterStoppedError,
    LocalProtocolError,
    SharedValue,
    StateItem,
    open_member,
    start_member,
)
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

HERE = "127.0.0.1:0"
VISITS = SharedValue("visits/{user}", int, default=0)


@pytest.fixture(params=[GossipNetwork, AsyncioNetwork])
def network(request):
    return request.param()


@pytest.mark.long
def test_keys_reach_a_peer_and_expire_in_virtual_time(network):
    async def main():
        async with network.clusters("a", "b") as (a, b):
            here, there = a.expiring("m", ttl=10), b.expiring("m", ttl=timedelta(seconds=10))
            here.set("bytes", b"")
            here.set_text("text", "ü", ttl=timedelta(seconds=3))
            here.set_json("json", [1], ttl=3)
            await here.flush()
            assert (there.get_text("text"), there.get_json("json")) == ("ü", [1])
            assert there.time_left("text") == pytest.approx(3, abs=0.5)
            assert b.expiring("m2", ttl=10).items() == b.shared.items() == []
            await network.run_for(3.1)
            assert there.items() == [StateItem("a", "bytes", b"")]
            assert (there.time_left("text"), there.get_json("json", 7)) == (None, 7)
            for value in (b"again", b"renewed"):
                there.set("bytes", value)
                await network.run_for(0.1)
                assert here.get("bytes") == value, "a write needs no flush"
            await network.run_for(9)
            assert here.get("bytes") == b"renewed"
            assert [here.delete("bytes"), here.delete("bytes")] == [True, False]

    network.run(main)


@pytest.mark.long
def test_a_declared_key_returns_to_its_default_and_watchers_are_told(network):
    async def main():
        async with network.cluster("a") as a:
            visits, key = a.expiring("m", ttl=10), VISITS.of(user="1")
            visits.set(key, 3, ttl=2)
            assert (visits.get(key), round(visits.time_left(key))) == (3, 2)
            assert [each.value for each in visits.items(VISITS)] == [3]
            with visits.changes(VISITS) as changes:
                a.expiring("other", ttl=10).set(key, 4)
                seen = [await anext(changes), await anext(changes)]
            assert [(each.key, each.value) for each in seen] == [("visits/1", 3), ("visits/1", 0)]
            assert visits.get(key) == 0

    network.run(main)


@pytest.mark.long
@pytest.mark.parametrize("ahead", [0, 0.05, 2])
@pytest.mark.parametrize("first_writer", ["slow", "fast"])
async def test_passing_the_time_left_back_keeps_the_deadline(gossip_network, ahead, first_writer):
    async with gossip_network.clusters("slow", "fast") as (slow, fast):
        gossip_network.set_clock("fast", ahead)
        maps = {"slow": slow.expiring("m", ttl=10), "fast": fast.expiring("m", ttl=10)}
        maps[first_writer].set("key", b"")
        await maps[first_writer].flush()
        deadline = gossip_network.date.timestamp() + maps["fast"].time_left("key")
        for _ in range(20):
            maps["fast"].set("other", b"")  # shows the slow member a timestamp from its future
            await maps["fast"].flush()
            maps["slow"].set("key", b"new", ttl=maps["slow"].time_left("key"))
            await maps["slow"].flush()
        assert maps["fast"].get("key") == b"new"
        new_deadline = gossip_network.date.timestamp() + maps["fast"].time_left("key")
        assert new_deadline == pytest.approx(deadline, abs=0.005)


@pytest.mark.long
async def test_the_time_left_is_at_most_the_ttl_of_the_map(gossip_network):
    async with gossip_network.clusters("old", "new") as (old, new):
        longer, shorter = old.expiring("m", ttl=3600), new.expiring("m", ttl=10)
        longer.set("key", b"")
        await longer.flush()
        assert shorter.time_left("key") == 10


@pytest.mark.long
def test_a_thread_reads_in_virtual_time():
    async def main():
        async with network.cluster("a") as a:
            keys = a.expiring("m", ttl=2)
            await asyncio.to_thread(keys.set, "key", b"1")
            assert await asyncio.to_thread(keys.get, "key") == b"1"
            await network.run_for(3)
            assert await asyncio.to_thread(keys.get, "key") is None

    (network := AsyncioNetwork()).run(main)


def check_mistakes(cluster):
    keys = cluster.expiring("m", ttl=10)
    for error, ttls in {
        TypeError: ("5", True),
        LocalProtocolError: (0, -1, math.nan, math.inf, timedelta(0), 1e300),
    }.items():
        for ttl in ttls:
            with pytest.raises(error, match="ttl"):
                cluster.expiring("new", ttl=ttl)
            with pytest.raises(error, match="ttl"):
                keys.set("key", b"", ttl=ttl)
    for error, text, call in (
        (TypeError, "name must be text", lambda: cluster.expiring(b"m", ttl=1)),
        (LocalProtocolError, "name", lambda: cluster.expiring("", ttl=1)),
        (LocalProtocolError, "already open with ttl=10", lambda: cluster.expiring("m", ttl=5)),
        (LocalProtocolError, "above the ttl=10", lambda: keys.set_json("key", 1, ttl=11)),
        (LocalProtocolError, "key", lambda: keys.set("", b"")),
        (LocalProtocolError, "key", lambda: keys.set("k" * 257, b"")),
        (LocalProtocolError, "value", lambda: keys.set("key", bytes(1024 * 1024 + 1))),
        (TypeError, "value must be bytes", lambda: keys.set("key", None)),
        (TypeError, "value must be text", lambda: keys.set_text("key", b"")),
        (TypeError, "key must be text", lambda: keys.set_json(VISITS, 1)),
        (TypeError, "key must be text", lambda: keys.set(1, b"")),
    ):
        with pytest.raises(error, match=text):
            call()
    for method in (keys.get, keys.get_json, keys.time_left, keys.delete, keys.items, keys.changes):
        with pytest.raises(TypeError, match="must be text"):
            method(1)
    for method in (cluster.shared.set, cluster.shared.set_text, cluster.shared.set_json):
        with pytest.raises(TypeError, match=r"use cluster\.expiring"):
            method("key", "value", ttl=5)
    assert keys.items() == cluster.shared.items() == []


def test_a_mistake_fails_at_the_call_and_writes_nothing(network):
    async def main():
        async with network.cluster("a") as a:
            check_mistakes(a)

    network.run(main)


async def test_the_number_of_maps_is_limited(gossip_network):
    async with gossip_network.cluster("a") as a:
        maps = [a.expiring(str(number), ttl=1) for number in range(256)]
        with pytest.raises(LocalProtocolError, match="more than 256 expiring maps"):
            a.expiring("more", ttl=1)
        assert a.expiring("0", ttl=1) is maps[0]


@pytest.mark.long
@pytest.mark.sockets
def test_asyncio_and_threads_share_a_map():
    async def main(a):
        async with open_member("b", HERE, join=[str(a.local.address)]) as b:
            await b.wait_ready()
            keys = b.expiring("m", ttl=600)
            assert keys.get_json("from a") == 1
            keys.set_json("from b", 2)
            assert inspect.iscoroutinefunction(keys.flush)
            await keys.flush()
            assert a.expiring("m", ttl=600).get_json("from b") == 2

    with start_member("a", HERE) as a:
        keys = a.within(30).expiring("m", ttl=600)
        keys.set_json("from a", 1)
        keys.flush()
        with keys.changes("from b") as changes:
            asyncio.run(main(a))
            assert next(changes).json() == 2
    for call in (keys.flush, keys.items, lambda: keys.get("key"), lambda: keys.set("key", b"")):
        with pytest.raises(ClusterStoppedError):
            call()


@pytest.mark.long
@pytest.mark.sockets
def test_reads_and_writes_do_not_wait_for_the_members_thread():
    released, resumed = threading.Event(), threading.Event()
    with start_member("a", HERE) as a:
        check_mistakes(a)
        a._thread.soon(lambda: (released.wait(20), resumed.set()))
        keys = a.expiring("busy", ttl=600)
        for _ in range(100):
            keys.set("key", b"1")
        assert len(a._thread._mailbox._queue) < 10
        found = keys.get("key"), len(keys.items()), keys.time_left("key") > 0, resumed.is_set()
        released.set()
    assert found == (b"1", 1, True, False)


@pytest.mark.long
async def test_the_metrics_show_each_map_and_warn_before_the_limit(gossip_network):
    async with gossip_network.clusters("a", "b", expiring_records_max=10) as (a, b):
        keys = a.expiring("m", ttl=60)
        b.expiring("empty", ttl=60)
        for number in range(9):
            keys.set(str(number), bytes(100))
        keys.delete("0")
        await keys.flush()
        found = samples(generate_latest(registered(b)).decode())
        assert (found["expiring_keys", "m"], found["expiring_records", "m"]) == (8, 9)
        assert found["expiring_bytes", "m"] >= 800
        assert (found["expiring_keys", "empty"], found["expiring_used_ratio",]) == (0, 0.9)
        keys.set("last", b"")
        with pytest.raises(LocalProtocolError, match="10"):
            keys.set("one more", b"")


@pytest.mark.long
async def test_a_wrong_clock_is_trouble_until_it_is_corrected(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        a.expiring("m", ttl=3600).set("key", b"")
        gossip_network.set_clock("b", 300)
        await gossip_network.run_for(30)
        assert troubles(a)["wrong clock"] == 1
        assert "such as b" in a.trouble()[1]
        gossip_network.set_clock("b", 0)
        await gossip_network.run_for(30)
        assert a.trouble() is None


@pytest.mark.long
def test_a_watcher_loses_nothing_to_a_timeout_and_ends_with_its_member():
    async def read(changes):
        return [change.key async for change in changes]

    async def main():
        async with network.cluster("a") as a:
            keys, names = a.expiring("m", ttl=60), [str(each) for each in range(200)]
            changes, closed = keys.changes(), keys.changes("none")
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(changes), 1)
            assert not changes._inside._readers
            reading, closing = (asyncio.create_task(read(it)) for it in (changes, closed))
            await network.run_for(1)
            for name in names:
                keys.set(name, b"1")
            closed.close()
            assert await closing == []
        assert await reading == names

    (network := AsyncioNetwork()).run(main)
