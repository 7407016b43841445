"""A flush or a leave waits for a subscriber that is reading, and for no other."""

import random
from contextlib import asynccontextmanager

import attrs
import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.drivers import driver_of
from tests.runtime.topics.reading import counters, read
from tests.runtime.topics.scripted import connect
from tests.slow_lines import slow_lines
from trio_gossip import Config, Keyring
from trio_gossip._runtime.topics.flush import RETRY_SECONDS, STALLED_SECONDS
from trio_gossip.services._topics.log import LOG_SECONDS
from trio_gossip.services._topics.patience import (
    PINGS_PER_STALL,
    TRANSIT_SECONDS_MAX,
    Patience,
    Pings,
    TcpStatus,
)

pytestmark = pytest.mark.long

FULL_LINE = TcpStatus(
    retries=0, segments_in_flight=4, unsent_bytes=10_000, silent_seconds=0, round_trip=0.1
)
STUCK = attrs.evolve(FULL_LINE, retries=3, silent_seconds=100)


@pytest.fixture
def pair(gossip_network, monkeypatch):
    """Return a function that opens a publisher, a subscriber and its subscription."""

    @asynccontextmanager
    async def open_pair(mbit=0.5, latency=0.001, buffer_bytes=2**22, **settings):
        slow_lines(monkeypatch, mbit=mbit, buffer_bytes=buffer_bytes)
        gossip_network.set_faults(latency=latency)
        async with gossip_network.clusters("a", "b", **settings) as (a, b):
            with b.subscribe("t", gaps=True) as messages:
                await trio.sleep(10)
                yield a, b, messages

    return open_pair


@pytest.fixture
def long_segments(monkeypatch):
    """Have slow lines deliver four pieces a second, which makes a long transfer cheap."""
    monkeypatch.setattr("tests.slow_lines.SEGMENT_SECONDS", 0.25)


def publish(cluster, count=300, size=1000):
    for _ in range(count):
        cluster.publish("t", bytes(size))


def drop_confirmations(cluster):
    driver_of(cluster).features.topics.hub.publisher.readers["b"].on_record = lambda *record: None


@pytest.mark.parametrize(("has_keys", "count", "size"), [(False, 300, 1000), (True, 1, 2**20)])
@pytest.mark.usefixtures("long_segments")
async def test_a_flush_waits_on_a_thin_line(pair, has_keys, count, size):
    keyring = Keyring([bytes(range(32))]) if has_keys else None
    async with pair(mbit=0.2, keyring=keyring) as (a, b, _):
        publish(a, count, size)
        assert await a.flush_topics() == ()
        assert counters(b)["topic_delivered"] == count


@pytest.mark.history(4)
async def test_a_flush_outlasts_lost_pings_and_brief_pauses(pair, gossip_network, gossip_seed):
    rng = random.Random(gossip_seed)

    async def pause(member):
        await trio.sleep(rng.uniform(0, 3))
        with gossip_network.pause(member):
            await trio.sleep(rng.uniform(0, 1))

    async with pair(latency=rng.uniform(0, 0.1)) as (a, b, _), trio.open_nursery() as nursery:
        gossip_network.set_faults(loss=0.05)
        nursery.start_soon(pause, b)
        publish(a, rng.randrange(300, 600))
        assert await a.flush_topics() == ()


async def test_a_flush_follows_a_round_trip_that_grows(pair, gossip_network):
    async def fill_buffer():
        for latency in (0.4, 1.5):
            gossip_network.set_faults(latency=latency)
            await trio.sleep(2)

    async with pair(config=Config.wan) as (a, _, _), trio.open_nursery() as nursery:
        nursery.start_soon(fill_buffer)
        publish(a, 600)
        assert await a.flush_topics() == ()


@pytest.mark.parametrize("method", ["flush_topics", "leave"])
@pytest.mark.usefixtures("long_segments")
async def test_a_backlog_that_has_outlasted_the_log_is_waited_for(pair, method):
    async with pair(mbit=0.1, buffer_bytes=2**15, drain_timeout=30) as (a, b, _):
        publish(a, 1, 2**20)
        await trio.sleep(LOG_SECONDS + 11)
        assert not driver_of(a).features.topics.log_bytes
        await getattr(a, method)()
        assert counters(b)["topic_delivered"] == 1


async def test_a_leave_delivers_all_messages(pair):
    async with pair(latency=0.05) as (a, b, messages):
        publish(a)
        await a.leave()
        assert counters(b)["topic_delivered"] == 300
        assert await read(messages) == [bytes(1000)] * 300


async def test_a_leave_ends_at_its_timeout_and_reports_the_rest(pair):
    async with pair(drain_timeout=3) as (a, _, _):
        publish(a)
        with trio.move_on_after(3.1):  # the leave message has a timeout of its own
            await a.leave()
        assert counters(a)["drain_cut"] == 1


@pytest.mark.parametrize("reads_for", [0, 3])
async def test_a_near_subscriber_that_hangs_gets_no_more_time(pair, gossip_network, reads_for):
    async def hang(member):
        await trio.sleep(reads_for)
        with gossip_network.pause(member):
            await trio.sleep(3)

    async with pair() as (a, b, _), trio.open_nursery() as nursery:
        nursery.start_soon(hang, b)
        publish(a, 600)
        with trio.fail_after(reads_for + STALLED_SECONDS + RETRY_SECONDS):
            assert await a.flush_topics() == ("b",)


@pytest.mark.parametrize(("count", "transit"), [(1, 0.4), (600, TRANSIT_SECONDS_MAX)])
async def test_acks_do_not_keep_a_flush_waiting_on_a_dead_connection(pair, count, transit):
    async with pair() as (a, _, _):
        drop_confirmations(a)
        publish(a, count)
        with trio.fail_after(transit + STALLED_SECONDS + RETRY_SECONDS):
            assert await a.flush_topics() == ("b",)


async def test_a_flush_gives_up_on_a_stuck_connection_in_spite_of_acks(pair):
    async with pair() as (a, _, _):
        driver_of(a).features.topics.hub.publisher.readers["b"].tcp_status = lambda: STUCK
        publish(a, 1, 2**20)
        began = trio.current_time()
        assert await a.flush_topics() == ("b",)
        assert trio.current_time() - began == pytest.approx(STALLED_SECONDS, abs=RETRY_SECONDS)


@pytest.mark.parametrize(
    ("changes", "deadline"),
    [
        pytest.param({}, 13, id="a full line"),
        pytest.param({"round_trip": 1}, 19, id="a large buffer"),
        pytest.param({"silent_seconds": 5}, 12, id="idle until now"),
        pytest.param({"unsent_bytes": 0}, 12, id="a trickle"),
        pytest.param({"segments_in_flight": 0}, 12, id="a closed window"),
        pytest.param({"retries": 2}, 12, id="some loss"),
        pytest.param({"retries": 3, "silent_seconds": 1.5}, 11.5, id="stuck"),
    ],
)
def test_the_latest_state_of_tcp_corrects_the_pings(changes, deadline):
    patience = Patience(2, 10, round_trip=0, backlog=10**6, now=0)
    patience.record_unconfirmed(10**6)
    patience.record_tcp(STUCK, now=1)
    patience.record_acks(Pings(acked_at=10))
    patience.record_tcp(attrs.evolve(FULL_LINE, **changes), now=11)
    assert patience.deadline == deadline


async def test_other_topics_and_confirmed_messages_earn_no_time(pair):
    async with pair() as (a, _, _):
        publish(a)
        assert await a.flush_topics() == ()
        drop_confirmations(a)
        a.publish("other", bytes(2**20))
        publish(a, 1, 10)
        with trio.fail_after(STALLED_SECONDS + RETRY_SECONDS):
            assert await a.flush_topics() == ("b",)


async def test_a_confirmation_leaves_later_messages_their_time(pair):
    async with pair() as (a, _, _), trio.open_nursery() as nursery:
        publish(a, 30)
        nursery.start_soon(a.flush_topics)
        await trio.sleep(RETRY_SECONDS)
        publish(a)
        assert await a.flush_topics() == ()


async def test_a_flush_waits_for_the_replay_of_a_new_topic(pair):
    async with pair(latency=0.1) as (a, b, _):
        with b.subscribe("new"):
            a.publish("new", bytes(300_000))
            assert await a.flush_topics() == ()
            assert counters(b)["topic_delivered"] == 1


@pytest.mark.parametrize("settings", [{"rto_ceil": 3}], ids=["wan"])
@pytest.mark.parametrize(("round_trip", "seconds"), [(0.5, 4), (3, 10)])
async def test_a_distant_subscriber_gets_more_time_but_only_once(me, a, hub, round_trip, seconds):
    me.engine._context.round_trips.record("a", round_trip, is_late=False)
    a.is_silent = True
    await connect(a, reads=False)
    publish(hub)
    await wait_all_tasks_blocked()  # a later write would count as progress
    for expected in (seconds, RETRY_SECONDS):
        began = trio.current_time()
        assert await hub.confirm() == ("a",)
        assert trio.current_time() - began == pytest.approx(expected)


def test_the_acks_of_later_flushes_do_not_lift_the_limit():
    patience = Patience(2, 10, round_trip=0, backlog=10**9, now=0)
    patience.record_unconfirmed(10**9)
    patience.record_acks(Pings(acked_at=TRANSIT_SECONDS_MAX + 1))
    assert patience.deadline == TRANSIT_SECONDS_MAX + 2


def test_a_renewed_connection_keeps_the_time_of_the_unconfirmed_messages():
    patience = Patience(2, 10, round_trip=0, backlog=10**6, now=0)
    patience.record_unconfirmed(10**6)
    patience.record_acks(Pings(acked_at=10))
    patience.record_unconfirmed(0)
    assert patience.deadline == 12


async def test_concurrent_flushes_share_their_pings(a, hub):
    a.is_silent = True
    await connect(a)
    publish(hub)
    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(hub.confirm)
        await trio.sleep(2 * RETRY_SECONDS)
        assert not a.pings
    assert 0 < len(a.pings) <= PINGS_PER_STALL
