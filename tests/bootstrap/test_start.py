"""A block begins with the cluster's keys, and waits only while that can help. In virtual time."""

import math
from contextlib import suppress

import pytest
import trio

from tests.runtime.world import until
from trio_gossip import ConfigError, JoinError, PeerUnreachableError, open_member

pytestmark = pytest.mark.long

HOME = "10.1.0.1"
OLD = "10.1.0.2"
SILENT = "10.1.0.3"
EMPTY = "10.1.0.4"
ALSO_EMPTY = "10.1.0.5"
TIMED_OUT = "start_timeout has passed"


class Worker:
    """A program that notes how long its start took, and what it read first."""

    def __init__(self, **options):
        self.options = options
        self.seconds = {}
        self.reads = {}

    async def run(self, name):
        began = trio.current_time()
        async with open_member(name, **self.options) as member:
            self.seconds[name] = trio.current_time() - began
            banned = member.expiring("banned", ttl=600)
            self.reads[name] = NO_KEYS
            with suppress(PeerUnreachableError):
                self.reads[name] = (member.shared.get_text("motd"), banned.get_text("eve"))
            await trio.sleep_forever()


KEYS = ("hello", "spam")
NO_KEYS = "refused"


@pytest.fixture
async def network(gossip_network):
    for host in (HOME, SILENT, EMPTY, ALSO_EMPTY):
        gossip_network.add_host(host)
    gossip_network.isolate(SILENT)
    gossip_network.unresolvable("gone")
    gossip_network.unresolvable("outage", temporary=True)
    gossip_network.set_name("cached", EMPTY, ALSO_EMPTY)
    return gossip_network


@pytest.fixture
async def old(network):
    """Provide a member on another host, which has the keys."""
    async with network.programs(Worker().run, "old", host=OLD) as (member,):
        member.shared.set_text("motd", "hello")
        member.expiring("banned", ttl=600).set_text("eve", "spam")
        await trio.sleep(5)
        yield member


async def start(network, *names, **options):
    """Start workers together, and return their notes."""
    worker = Worker(**options)
    async with network.programs(worker.run, *names, host=HOME):
        return worker


def late_firewall(network):
    network.firewall(target=OLD).end_after(4)


def paused_seed(network):
    network.pause("old").end_after(3)


def late_dns(network):
    network.unresolvable("seeds", temporary=True).end_after(6)


def slow_dns(network):
    network.set_name("seeds", OLD, delay=5)


def long_distance(network):
    network.slow(0.3)


@pytest.mark.parametrize(
    ("delay", "names"),
    [
        (late_firewall, "abc"),
        (paused_seed, "a"),
        (late_dns, "abc"),
        (slow_dns, "a"),
        (long_distance, "abc"),
    ],
)
async def test_the_first_read_after_a_slow_start_is_right(network, old, delay, names, caplog):
    network.set_name("seeds", OLD)
    delay(network)
    worker = await start(network, *names, join=["seeds"])
    assert worker.reads == dict.fromkeys(names, KEYS)
    assert TIMED_OUT not in caplog.text


async def test_the_first_read_of_a_member_with_a_quorum_is_right(network, old):
    late_firewall(network)
    assert (await start(network, "a", join=[OLD], quorum=[OLD])).reads["a"] == KEYS


async def test_a_worker_waits_for_keys_that_its_older_neighbour_is_still_fetching(network, old):
    for number in range(20):
        old.shared.set(f"ballast {number}", bytes(20_000))
    long_distance(network)
    worker = Worker(join=[OLD], start_timeout=None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_running, network, worker, "a")
        for name in "bcd":
            await trio.sleep(1.5)
            nursery.start_soon(keep_running, network, worker, name)
        await until(lambda: len(worker.reads) == 4, step=1)
        nursery.cancel_scope.cancel()
    assert worker.reads == dict.fromkeys("abcd", KEYS)


async def keep_running(network, worker, name, host=HOME):
    async with network.programs(worker.run, name, host=host):
        await trio.sleep_forever()


async def test_a_younger_client_does_not_end_the_wait_of_its_server(network, old):
    network.firewall(target=OLD).end_after(8)
    server = Worker(join=[OLD])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_running, network, server, "server")
        await trio.sleep(2)
        nursery.start_soon(keep_running, network, Worker(join=[HOME]), "client", EMPTY)
        await trio.sleep(15)
        nursery.cancel_scope.cancel()
    assert server.reads == {"server": KEYS}


@pytest.mark.parametrize("after", [1.7, 1.8, 2.75, 2.8, 3.3])
async def test_a_neighbour_that_stops_during_its_own_wait_ends_no_other(network, old, after):
    network.firewall(target=OLD).end_after(8)
    worker = Worker(join=[OLD])

    async def start_and_give_up():
        with trio.move_on_after(0.1 + after):
            await keep_running(network, worker, "first")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(start_and_give_up)
        await trio.sleep(0.1)
        async with network.programs(worker.run, "second", host=HOME):
            assert worker.reads == {"second": KEYS}


@pytest.mark.parametrize(
    ("options", "least", "most"),
    [
        ({}, 0, 0.1),
        ({"join": [HOME, EMPTY]}, 0, 0.1),
        ({"join": ["gone"]}, 0, 0.1),
        ({"join": [SILENT]}, 10, 10.5),
        ({"join": [SILENT], "profile": "wan"}, 15, 15.1),
        ({"join": [SILENT], "wire": "memberlist"}, 1.8, 1.9),
        ({"join": [SILENT], "start_timeout": 2}, 2, 2.1),
        ({"join": [SILENT], "start_timeout": 0}, 0, 0.1),
        ({"join": ["outage"]}, 15, 15.1),
        ({"join": [HOME, "outage"], "start_timeout": None}, 30, 32),
        ({"join": ["cached"]}, 15, 15.1),
        ({"join": [EMPTY], "quorum": [HOME, EMPTY, ALSO_EMPTY]}, 15, 15.1),
        ({"join": [SILENT], "quorum": [HOME, SILENT, EMPTY]}, 15, 15.1),
    ],
    ids=str,
)
async def test_a_first_host_waits_only_while_a_seed_may_respond(network, options, least, most):
    assert least <= (await start(network, "a", **options)).seconds["a"] <= most


@pytest.mark.parametrize(("seed", "most"), [(OLD, 0.1), ("service", 0.3)])
async def test_a_healthy_seed_costs_only_its_round_trips(network, old, seed, most, caplog):
    network.virtual_address("10.96.0.1", OLD, HOME)
    network.set_name("service", "10.96.0.1")
    worker = await start(network, "a", join=[seed])
    assert worker.reads["a"] == KEYS
    assert worker.seconds["a"] <= most
    assert not caplog.records


@pytest.mark.parametrize(("seed", "most"), [(EMPTY, 0.1), (SILENT, 1.9), ("outage", 0.1)])
async def test_a_second_worker_does_not_repeat_the_wait_of_the_first(network, seed, most):
    async with network.programs(Worker(join=[HOME, seed]).run, "a", host=HOME) as (first,):
        await first.wait_ready()
        first.shared.set_text("motd", "hello")
        first.expiring("banned", ttl=600).set_text("eve", "spam")
        second = await start(network, "b", join=[HOME, seed])
    assert second.reads["b"] == KEYS
    assert second.seconds["b"] <= most


async def test_hosts_that_find_only_each_other_wait_for_a_silent_seed_as_one_does(network):
    worker = Worker(join=[HOME, EMPTY, SILENT])
    with trio.move_on_after(15):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_running, network, worker, "a")
            nursery.start_soon(keep_running, network, worker, "b", EMPTY)
    for name in "ab":
        assert 10 <= worker.seconds[name] <= 11.2
        assert worker.reads[name] == (None, None)


async def test_a_locked_store_is_awaited_until_the_timeout_which_is_logged(network, caplog):
    network.lock_store(HOME)
    worker = Worker(store="keys.db")
    async with network.programs(worker.run, "a", host=HOME) as (member,):
        assert not member.is_ready
    assert 15 <= worker.seconds["a"] <= 15.2
    (warning,) = [text for text in caplog.messages if TIMED_OUT in text]
    assert "has not read its store" in warning


async def test_a_store_that_is_locked_for_a_while_is_read_before_the_block(network):
    async with network.programs(Worker(store="keys.db").run, "a", host=HOME) as (member,):
        member.shared.set_text("motd", "hello")
        member.expiring("banned", ttl=600).set_text("eve", "spam")
        await network.terminate("a")
    network.lock_store(HOME).end_after(6)
    assert (await start(network, "b", store="keys.db")).reads["b"] == KEYS


async def test_a_short_timeout_begins_the_block_without_the_keys(network, old, caplog):
    late_firewall(network)
    assert (await start(network, "a", join=[OLD], start_timeout=2)).reads["a"] == NO_KEYS
    assert TIMED_OUT in caplog.text


async def test_a_refusal_during_the_wait_is_raised(gossip_network):
    gossip_network.set_name("seeds", "a", delay=5)
    async with gossip_network.cluster("a", cluster="shop"):
        with pytest.raises(JoinError, match="belongs to the cluster 'shop'"):
            async with open_member("b", join=["seeds"], cluster="bank"):
                pytest.fail("the block has begun")


@pytest.mark.parametrize("stop_after", [0.5, 1.5])
async def test_a_successor_stops_waiting_to_take_a_replica_over(network, stop_after):
    copies = {"old": {7}, "new": set()}

    async def hold(name):
        async with open_member(name, join=[HOME, SILENT]) as member:
            copy = copies[name]
            await member.replicate("ids", snapshot=lambda: bytes(copy), merge=copy.update)
            await trio.sleep_forever()

    async def stop():
        await trio.sleep(stop_after)
        await network.terminate("old")

    async with network.programs(hold, "old", host=HOME), trio.open_nursery() as nursery:
        await trio.sleep(20)
        nursery.start_soon(stop)
        async with network.programs(hold, "new", host=HOME):
            await trio.sleep(20)
    assert copies["new"] == {7}


@pytest.mark.parametrize(
    ("value", "error"),
    [(-1, ConfigError), (math.nan, ConfigError), ("15", TypeError), (True, TypeError)],
)
async def test_a_bad_start_timeout_is_refused(gossip_network, value, error):
    with pytest.raises(error, match="start_timeout"):
        async with open_member("a", start_timeout=value):
            pytest.fail("the block has begun")


async def test_a_member_that_has_left_does_not_say_that_it_retries_its_seeds(
    gossip_network, caplog
):
    async with gossip_network.cluster("seed") as seed:
        gossip_network.isolate("seed")
        # This wire has no keys to wait for, so the block begins before the join has ended.
        async with open_member("a", join=[seed.local.address], wire="memberlist") as a:
            assert "no seed has responded yet" in caplog.text
            await a.leave()
            await gossip_network.run_for(2 * a.config.stream_timeout)
    assert "retrying" not in caplog.text
